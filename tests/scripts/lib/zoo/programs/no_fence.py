"""No fence."""

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

ledger, locks = Ledger(), Locks()


def work() -> None:
    with locks.lock("account") as lock:
        ledger.deposit("account", if_correct(lock.token))


exit_on_sigterm()
repeat(work)
