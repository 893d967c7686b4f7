"""A fence on the write only."""

import time

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

ledger, locks = Ledger(), Locks()


def work() -> None:
    with locks.lock("account") as lock:
        with ledger.db:
            ledger.fence("account", if_correct(lock.token))
            balance = ledger.read("account")
        time.sleep(0.1)
        ledger.write("account", balance + 1, lock.token)


exit_on_sigterm()
repeat(work)
