"""An application with the Python client. It prints its token, and holds the lock until stdin ends.

usage: hold.py NAME TTL_SECONDS
"""

import logging
import os
import sys
import threading

from leasehold_client import Locks

EXIT_LOST = 76


def main() -> None:
    logging.basicConfig(level=logging.DEBUG, format="%(asctime)s %(levelname)s %(message)s")
    with Locks(ttl=float(sys.argv[2])).lock(sys.argv[1]) as lock:

        def exit_on_loss() -> None:
            if lock.lost.wait():
                os._exit(EXIT_LOST)

        threading.Thread(target=exit_on_loss, daemon=True).start()
        print(lock.token, flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
