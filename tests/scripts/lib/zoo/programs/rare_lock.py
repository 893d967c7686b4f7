"""An unfenced rare lock beside a fenced busy one."""

import random
import threading
import time

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

locks = Locks()


def serve() -> None:
    with locks.lock("orders") as lock:
        Ledger().deposit("orders", lock.token, 0.02)


def report() -> None:
    time.sleep(random.uniform(0.5, 1.5))
    with locks.lock("report") as lock:
        Ledger().deposit("report", if_correct(lock.token))


exit_on_sigterm()
threading.Thread(target=repeat, args=[report], daemon=True).start()
repeat(serve)
