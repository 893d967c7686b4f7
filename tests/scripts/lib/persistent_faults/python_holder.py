"""Holds a lock with the Python client, and exits once the lock is lost. Arguments: addresses, lock name, TTL in seconds."""

import logging
import sys

from leasehold_client import Locks

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
with Locks(sys.argv[1]).lock(sys.argv[2], ttl=float(sys.argv[3])) as lock:
    print(sys.argv[2], flush=True)
    lock.lost.wait()
