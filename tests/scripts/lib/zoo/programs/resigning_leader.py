"""A leader with an unfenced job every 3 s, which resigns once.

The first leader gets an error from its database, releases the lock, and campaigns again. As with the scheduled leader, the broken
form only has to be kept from passing, and the correct form follows the report's advice.
"""

from pathlib import Path

from leasehold_client import Locks
from ledger import IS_CORRECT, Ledger, exit_on_sigterm, if_correct, repeat

INTERVAL = 0.1 if IS_CORRECT else 3
ledger, locks = Ledger(), Locks()


def connect() -> None:
    if not Path("connected").exists():
        Path("connected").touch()
        raise ConnectionError("the database is starting up")


def lead() -> None:
    try:
        with locks.lock("jobs") as lock:
            connect()
            while not lock.lost.wait(INTERVAL):
                lock.check()
                ledger.deposit("jobs", if_correct(lock.token))
    except ConnectionError as error:
        print(error)


exit_on_sigterm()
repeat(lead)
