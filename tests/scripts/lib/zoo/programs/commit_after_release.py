"""A commit after the release."""

import time

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

ledger, locks = Ledger(), Locks()


def work() -> None:
    with ledger.db:
        with locks.lock("account") as lock:
            ledger.fence("account", if_correct(lock.token))
            balance = ledger.read("account")
            time.sleep(0.03)
        time.sleep(0.02)  # the framework renders the response
        ledger.write("account", balance + 1)


exit_on_sigterm()
repeat(work)
