"""Three prefork workers in one copy."""

import multiprocessing

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat


def serve() -> None:
    ledger, locks = Ledger(), Locks()

    def work() -> None:
        with locks.lock("queue") as lock:
            ledger.deposit("queue", if_correct(lock.token))

    repeat(work)


exit_on_sigterm()
workers = [multiprocessing.get_context("fork").Process(target=serve, daemon=True) for _ in range(3)]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
