"""A leader with an unfenced job every 3 s.

It polls and logs while it is idle. Faults rarely hit the job, so the broken form only has to be kept from passing. The correct
form follows the report's advice.
"""

import threading
import time

from leasehold_client import Locks
from ledger import IS_CORRECT, Ledger, exit_on_sigterm, if_correct, repeat

INTERVAL = 0.1 if IS_CORRECT else 3
ledger, locks = Ledger(), Locks()


def log() -> None:
    print("alive")
    time.sleep(0.05)


def lead() -> None:
    with locks.lock("jobs") as lock:
        due = 0.0
        while not lock.lost.wait(0.01):
            if time.monotonic() >= due:
                ledger.deposit("jobs", if_correct(lock.token))
                due = time.monotonic() + INTERVAL


exit_on_sigterm()
threading.Thread(target=repeat, args=[log], daemon=True).start()
repeat(lead)
