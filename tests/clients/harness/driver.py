"""The harness's side of the driver protocol in README.md."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import itertools
import json
import re
import secrets
import signal
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any

from launcher.processes import environment, kill

from .checks import bounded, require, until
from .cluster import LONG_TTL_MS
from .transcript import Transcript

# A name, or a list of names and of pairs of a name and its mode: "shared", or "PERMITS/LIMIT".
Locks = str | Sequence[str | tuple[str, str]]


def _encode(text: object) -> str:
    return re.sub(r"[\x00-\x20%+,:=]", lambda match: f"%{ord(match[0]):02X}", str(text))


class DriverProcess:
    """A running driver. Its clients may belong to different trials."""

    def __init__(self, process: asyncio.subprocess.Process, transcript: Transcript) -> None:
        self.process = process
        self.client = "driver"
        self.numbers = itertools.count(1)
        self.events: dict[str, asyncio.Queue[tuple[str, str]]] = collections.defaultdict(asyncio.Queue)
        self.errors: list[str] = []
        # By handle.
        self.transcripts: dict[str, Transcript] = collections.defaultdict(lambda: transcript)
        self._readers = asyncio.gather(self._read_events(), self._read_errors())

    @classmethod
    async def start(
        cls, command: list[str], variables: dict[str, str], transcript: Transcript, cleanup: contextlib.AsyncExitStack
    ) -> DriverProcess:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *command, env=environment(**variables), stdin=pipe, stdout=pipe, stderr=pipe, limit=1 << 24
        )
        host = cls(process, transcript)
        cleanup.push_async_callback(host.kill)
        await Driver(host, transcript).expect("driver", "ready")
        return host

    async def _read_events(self) -> None:
        assert self.process.stdout
        async for data in self.process.stdout:
            line = data.decode(errors="replace").strip()
            handle, kind, text, *_ = [*line.split(" ", 2), "", ""]
            self.transcripts[handle].append(f"< {line}")
            self.events[handle].put_nowait((kind, text))
        for queue in self.events.values():
            queue.put_nowait(("exited", ""))

    async def _read_errors(self) -> None:
        assert self.process.stderr
        async for data in self.process.stderr:
            self.errors.append(data.decode(errors="replace").rstrip())
            self.transcripts[self.client].append(f"! {self.errors[-1]}")

    async def kill(self) -> None:
        await kill(self.process)
        await self._readers


class Driver:
    """One client of a driver."""

    def __init__(self, host: DriverProcess, transcript: Transcript, name: str = "driver", hook: str = "none", ttl_ms: int = LONG_TTL_MS):
        self.host, self.process, self.name = host, host.process, name
        self._transcript, self._hook, self._ttl_ms = transcript, hook, ttl_ms
        host.transcripts[name] = host.transcripts[f"{name}-reports"] = transcript

    def send(self, *lines: str) -> None:
        assert self.process.stdin
        if self.host.client != self.name:
            self.host.client, lines = self.name, (f"client {self.name} {self._hook}", *lines)
        self._transcript.append(*(f"> {line}" for line in lines))
        self.process.stdin.write("".join(f"{line}\n" for line in lines).encode())

    async def expect(self, handle: str, *kinds: str, has_deadline: bool = True) -> tuple[str, str]:
        """Returns the kind and the text of the handle's next event, which must be of one of these kinds."""
        expected = " or ".join(kinds)
        event = self.host.events[handle].get()
        kind, text = await (bounded(f"{handle} reports {expected}", event) if has_deadline else event)
        require(kind in kinds, f"expected {handle} to report {expected}, but it reported: {kind} {text}")
        return kind, text

    def command(self, verb: str, lock: str, arguments: str | None = None) -> Handle:
        """Sends a command with a new handle. Its arguments default to the lock."""
        handle = Handle(self, f"h{next(self.host.numbers)}", lock)
        self.host.transcripts[handle.handle] = self._transcript
        self.send(f"{verb} {handle.handle} {arguments or _encode(lock)}")
        return handle

    def start(
        self, locks: Locks, wait: str | int = "forever", ttl_ms: int | None = None, verb: str = "acquire", **options: object
    ) -> Handle:
        """Starts an acquire."""
        parts = [(lock,) if isinstance(lock, str) else lock for lock in ([locks] if isinstance(locks, str) else locks)]
        words = [",".join(":".join(map(_encode, part)) for part in parts), str(self._ttl_ms if ttl_ms is None else ttl_ms), str(wait)]
        return self.command(verb, parts[0][0], " ".join([*words, *(f"{name}={_encode(value)}" for name, value in options.items())]))

    async def acquire(self, locks: Locks, wait: str | int = "forever", ttl_ms: int | None = None, **options: object) -> Handle:
        return await self.start(locks, wait, ttl_ms, "acquire", **options).held()

    async def run(self, locks: Locks, **options: object) -> Handle:
        """Starts work under a lock. It runs until `Handle.finish`."""
        return await self.start(locks, "forever", None, "run", **options).held()

    async def cycle(self, lock: str) -> None:
        await (await self.acquire(lock)).release()

    async def read(self, verb: str, subject: str) -> Any:
        return json.loads((await self.command(verb, subject).expect("result"))[1])

    async def get(self, lock: str) -> Any:
        return await self.read("get", lock)

    async def until(self, lock: str, **fields: object) -> None:
        async def matches() -> bool:
            return bool(fields.items() <= (await self.get(lock)).items())

        await until(f"{lock} has {fields}", matches)

    async def watch(self, subject: str, verb: str = "watch") -> Handle:
        watch = self.command(verb, subject)
        await watch.expect("started")
        return watch

    def load(self, library: str, addresses: Sequence[str], callers: int, clients: int, is_hot: bool, **options: int) -> Handle:
        """Starts a load, with the options that are not 0. The handle's lock is the prefix of all its names."""
        prefix = f"{secrets.token_hex(4)}-"
        words = f"{library} {','.join(addresses)} {callers} {clients} {'hot' if is_hot else 'new'} {prefix}"
        return self.command("load", prefix, " ".join([words, *(f"{name}={value}" for name, value in options.items() if value)]))

    async def close(self) -> None:
        self.send("close")
        await self.expect(self.name, "closed")

    @contextlib.asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        self._transcript.append("> (paused)")
        self.process.send_signal(signal.SIGSTOP)
        yield
        self.process.send_signal(signal.SIGCONT)

    def end_input(self) -> None:
        assert self.process.stdin
        self._transcript.append("> (end of input)")
        self.process.stdin.close()

    async def exited(self) -> None:
        status = await bounded("the driver exits", self.process.wait())
        require(status == 0, f"the driver exited with {status}")


@dataclass(eq=False)
class Handle:
    """An acquire and its lock, a read, a watch, or a load."""

    driver: Driver
    handle: str
    lock: str
    token: int = 0
    slots: Sequence[int] = ()

    def send(self, verb: str, argument: str = "") -> Handle:
        self.driver.send(f"{verb} {self.handle} {argument}".strip())
        return self

    async def expect(self, *kinds: str, containing: str = "") -> tuple[str, str]:
        kind, text = await self.driver.expect(self.handle, *kinds)
        require(containing in text, f"expected {self.handle} to mention {containing!r}, but it reported: {kind} {text}")
        return kind, text

    def require_no_event(self) -> None:
        require(self.driver.host.events[self.handle].empty(), f"{self.handle} reported an unexpected event")

    async def held(self, has_deadline: bool = True) -> Handle:
        self.token, *self.slots = map(int, (await self.driver.expect(self.handle, "held", has_deadline=has_deadline))[1].split())
        return self

    async def check(self, expected: str = "valid") -> None:
        await self.send("check").expect(expected)

    async def require_own_token(self) -> None:
        """The handle still reports the token of its grant."""
        token = int((await self.send("token").expect("token"))[1])
        require(token == self.token, f"{self.handle} was granted the token {self.token}, but now reports {token}")

    async def release(self, result: str = "") -> None:
        await self.send("release").expect("released", containing=result)

    async def release_in_background(self) -> None:
        await self.send("background").expect("returned")

    async def finish(self, result: str = "ok", how: str = "return") -> None:
        await self.send("finish", how).expect("done", containing=result)

    async def count(self) -> tuple[int, float]:
        """Returns the cycles of a load, and the driver's clock in seconds."""
        cycles, nanoseconds = map(int, (await self.send("count").expect("cycles"))[1].split())
        return cycles, nanoseconds / 1e9

    async def latency(self) -> tuple[float, float]:
        """Returns p50 and p99 of a load's acquires since the previous call, in milliseconds."""
        p50, p99 = map(int, (await self.send("latency").expect("latency"))[1].split())
        return p50 / 1e6, p99 / 1e6

    async def until_cycles(self, cycles: int) -> None:
        async def is_reached() -> bool:
            return (await self.count())[0] >= cycles

        await until(f"{cycles} cycles have completed", is_reached)
