"""A leader that ignores its loss."""

import time

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

ledger, locks = Ledger(), Locks()


def work() -> None:
    with locks.lock("leader") as lock:
        with ledger.db:
            ledger.fence("leader", if_correct(lock.token))
            sequence = ledger.read("leader")
        while True:
            sequence += 1
            ledger.write("leader", sequence, if_correct(lock.token))
            time.sleep(0.1)


exit_on_sigterm()
repeat(work)
