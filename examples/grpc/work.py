"""Works under the lock `orders` until Ctrl-C, or until the lock is lost."""

import contextlib
import time

from client import lock

with contextlib.suppress(KeyboardInterrupt), lock("orders") as (token, is_valid):
    while is_valid():
        print("working under fencing token", token, flush=True)
        time.sleep(0.5)
    print("lost orders", flush=True)
