"""`check()` before the write, instead of a fence."""

import time

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

ledger, locks = Ledger(), Locks()


def work() -> None:
    with locks.lock("account") as lock:
        with ledger.db:
            ledger.fence("account", if_correct(lock.token))
            balance = ledger.read("account")
        time.sleep(0.03)
        lock.check()
        time.sleep(0.002)  # the way to the database
        ledger.write("account", balance + 1, if_correct(lock.token))


exit_on_sigterm()
repeat(work)
