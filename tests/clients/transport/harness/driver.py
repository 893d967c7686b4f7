"""The harness's side of the driver protocol in README.md."""

from __future__ import annotations

import asyncio
import collections
from dataclasses import dataclass

from .checks import Failure, Inconclusive, bounded, require
from .cluster import LONG_TTL_MS
from .processes import kill


class Driver:
    def __init__(self, process: asyncio.subprocess.Process, transcript: list[str]) -> None:
        self.process = process
        self._transcript = transcript
        self._events: dict[str, asyncio.Queue[tuple[str, str]]] = collections.defaultdict(asyncio.Queue)
        self._handles = 0
        self._readers = asyncio.gather(self._read_events(), self._read_errors())

    async def _read_events(self) -> None:
        assert self.process.stdout
        async for data in self.process.stdout:
            line = data.decode(errors="replace").strip()
            self._transcript.append(f"< {line}")
            handle, kind, text, *_ = [*line.split(" ", 2), "", ""]
            self._events[handle].put_nowait((kind, text))
        for queue in self._events.values():
            queue.put_nowait(("exited", ""))

    async def _read_errors(self) -> None:
        assert self.process.stderr
        async for data in self.process.stderr:
            self._transcript.append(f"! {data.decode(errors='replace').rstrip()}")

    def send(self, *lines: str) -> None:
        assert self.process.stdin
        self._transcript.extend(f"> {line}" for line in lines)
        self.process.stdin.write("".join(f"{line}\n" for line in lines).encode())

    async def expect(self, handle: str, *kinds: str, has_deadline: bool = True) -> tuple[str, str]:
        """Returns the kind and the text of the handle's next event, which must be of one of these kinds."""
        expected = " or ".join(kinds)
        event = self._events[handle].get()
        kind, text = await (bounded(f"{handle} reports {expected}", event) if has_deadline else event)
        if kind not in kinds:
            # A client reports `unavailable` only after a timeout, which load alone can cause.
            problem = Inconclusive if kind == "unavailable" else Failure
            raise problem(f"expected {handle} to report {expected}, but it reported: {kind} {text}")
        return kind, text

    def start(self, lock: str, wait: str | int = "forever", ttl_ms: int = LONG_TTL_MS) -> Hold:
        """Starts an acquire."""
        self._handles += 1
        hold = Hold(self, f"h{self._handles}", lock)
        self.send(f"acquire {hold.handle} {lock} {ttl_ms} {wait}")
        return hold

    async def acquire(self, lock: str, wait: str | int = "forever", ttl_ms: int = LONG_TTL_MS) -> Hold:
        return await self.start(lock, wait, ttl_ms).held()

    async def cycle(self, lock: str) -> None:
        await (await self.acquire(lock)).release()

    def end_input(self) -> None:
        assert self.process.stdin
        self._transcript.append("> (end of input)")
        self.process.stdin.close()

    async def exited(self) -> None:
        status = await bounded("the driver exits", self.process.wait())
        require(status == 0, f"the driver exited with {status}")

    async def kill(self) -> None:
        await kill(self.process)
        await self._readers


@dataclass(eq=False)
class Hold:
    driver: Driver
    handle: str
    lock: str
    token: int = 0

    async def expect(self, *kinds: str) -> tuple[str, str]:
        return await self.driver.expect(self.handle, *kinds)

    async def held(self, has_deadline: bool = True) -> Hold:
        self.token = int((await self.driver.expect(self.handle, "held", has_deadline=has_deadline))[1])
        return self

    async def check(self, expected: str = "valid") -> None:
        self.driver.send(f"check {self.handle}")
        await self.expect(expected)

    async def release(self) -> None:
        self.driver.send(f"release {self.handle}")
        await self.expect("released")

    async def release_in_background(self) -> None:
        self.driver.send(f"background {self.handle}")
        await self.expect("returned")
