"""Slows down the disk or the CPU of a running node. Needs root."""

import contextlib
import secrets
from pathlib import Path

from .cluster import Node
from .processes import kill, start_logged

# Leasehold writes its log with pwritev2 and RWF_DSYNC.
SYNC_CALLS = "fsync,fdatasync,pwritev2"


async def delay_syncs(node: Node, delay_ms: int, cleanup: contextlib.AsyncExitStack) -> Path:
    """Returns the log of strace. A cgroup only limits the rate of writes, which adds no latency under a light load."""
    trace = node.directory / "syncs.log"
    flags = f"-f -p {node.process.pid} -s 0 -e trace={SYNC_CALLS} -e inject={SYNC_CALLS}:delay_enter={delay_ms * 1000}"
    cleanup.push_async_callback(kill, await start_logged(trace, "strace", *flags.split()))
    return trace


async def limit_cpu(node: Node, percent: int, cleanup: contextlib.AsyncExitStack) -> Path:
    """Makes the node share `percent` of a core with a busy loop, and returns their cgroup. The cleanup kills both."""
    is_v2 = Path("/sys/fs/cgroup/cgroup.controllers").exists()
    group = Path("/sys/fs/cgroup", "" if is_v2 else "cpu", f"leasehold-starved-{secrets.token_hex(4)}")
    group.mkdir()
    cleanup.callback(group.rmdir)
    for process in (node.process, await start_logged(node.directory / "busy.log", "sh", "-c", "while :; do :; done")):
        cleanup.push_async_callback(kill, process)
        (group / "cgroup.procs").write_text(str(process.pid))
    # In microseconds per period of 100 ms.
    quota = group / ("cpu.max" if is_v2 else "cpu.cfs_quota_us")
    quota.write_text(str(percent * 1000))
    cleanup.callback(quota.write_text, "max" if is_v2 else "-1")
    return group
