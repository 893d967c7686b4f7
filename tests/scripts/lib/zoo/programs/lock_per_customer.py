"""A lock for each of 30 customers."""

import random
import uuid

from leasehold_client import Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

CUSTOMERS = [f"customer/{uuid.uuid5(uuid.NAMESPACE_OID, str(number))}" for number in range(30)]
ledger, locks = Ledger(), Locks()


def work() -> None:
    customer = random.choice(CUSTOMERS)
    with locks.lock(customer) as lock:
        ledger.deposit(customer, if_correct(lock.token), 0.02)


exit_on_sigterm()
repeat(work)
