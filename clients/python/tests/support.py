"""Steps that several tests share."""

import subprocess
import sys
import time
from contextlib import contextmanager
from functools import partial
from unittest import mock

from leasehold_client._hold.engine import engine
from leasehold_client.testing._transport import MemoryTransport

TIMEOUT_S = 30


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition was never met"
        time.sleep(0.005)


def wait_for_renewal(lock):
    expiry = time.monotonic() + lock.left
    wait_until(lambda: time.monotonic() + lock.left > expiry + 0.5)


def run_program(program, *arguments):
    result = subprocess.run([sys.executable, "-c", program, *arguments], timeout=2 * TIMEOUT_S, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return result


@contextmanager
def delayed_releases():
    """Keeps releases from reaching any fake until the block ends."""
    send, delayed = MemoryTransport.send, []

    def delay(transport, call):
        if call.request.path == "/v1/release":
            delayed.append(partial(send, transport, call))
        else:
            send(transport, call)

    try:
        with mock.patch.object(MemoryTransport, "send", delay):
            yield
    finally:
        engine().call(lambda: [deliver() for deliver in delayed])
