"""The driver for Python's blocking API."""

from __future__ import annotations

import contextlib
import sys
import threading

from leasehold_client import Lock, LockLost, Locks
from protocol import report, report_check, report_error, timeout

handles: dict[str, Lock] = {}


def acquire(locks: Locks, handle: str, name: str, ttl_ms: str, wait: str) -> None:
    try:
        lock = handles[handle] = locks.lock(name, ttl=int(ttl_ms) / 1000, timeout=timeout(wait))
        if not lock.acquire():
            return report(handle, "busy")
    except Exception as error:
        return report_error(handle, error)
    report(handle, "held", lock.token)
    lock.lost.wait()
    report(handle, "lost")


def release(handle: str) -> None:
    with contextlib.suppress(LockLost):
        handles[handle].release()
    report(handle, "released")


def watch(locks: Locks, name: str) -> None:
    events = locks.watch(name)
    threading.Thread(target=watch_leader, args=(locks, name), daemon=True).start()
    for event in events:
        report("events", "gap" if event.type == "gap" else "change")


def watch_leader(locks: Locks, name: str) -> None:
    for leader in filter(None, locks.watch_leader(name)):
        report("leaders", "leader", leader.token)


def close(locks: Locks) -> None:
    locks.close()
    report("driver", "closed")


def main() -> None:
    nodes: str | None = None
    locks: Locks | None = None
    report("driver", "ready")
    for line in sys.stdin:
        command, _, rest = line.rstrip("\n").partition(" ")
        if command == "nodes":
            nodes, locks = rest, None
        elif command == "acquire":
            try:
                locks = locks or Locks(nodes)
                threading.Thread(target=acquire, args=(locks, *rest.split()), daemon=True).start()
            except Exception as error:
                report_error(rest.split()[0], error)
        elif command == "check":
            report_check(rest, handles[rest])
        elif command == "release":
            threading.Thread(target=release, args=(rest,), daemon=True).start()
        elif command == "background":
            handles[rest].release_in_background()
            report(rest, "returned")
        elif command == "watch":
            threading.Thread(target=watch, args=(locks, rest), daemon=True).start()
        elif command == "close":
            threading.Thread(target=close, args=(locks,), daemon=True).start()
        else:
            raise ValueError(f"unknown command {command!r}")


if __name__ == "__main__":
    main()
