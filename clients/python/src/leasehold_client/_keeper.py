"""Carries one hold: between its core, the connections, and the user, who may be in any thread."""

from __future__ import annotations

import asyncio
import os
import secrets
import ssl
from typing import Callable, Dict, Mapping, Optional, Sequence

from ._core import FAILED, HELD, LOST, RELEASED, WAITING, Core, Request
from ._engine import Engine
from ._http import Cluster
from ._latch import Latch
from ._notices import NOTICE_AFTER_S, blocker, may_report
from ._waits import FIRST, Place
from ._words import error_of, lost, trouble_of
from .errors import LeaseholdError

# So ends a wait whose client was away for too long, for example asleep. It begins anew.
AWAY = ("expired", "unknown")
# Whoever only tries hears after this time that no node answers. The first one may be silent for 2.5 s of it, and then there is another.
TRY_MS = 3_000.0


class Keeper:
    """Only the thread of the engine changes the core. The others read what it has published, and leave a note of what they see and want.

    So nobody waits for a mutex: see `Latch`.
    """

    def __init__(
        self,
        engine: Engine,
        cluster: Cluster,
        ask: Mapping[str, object],
        *,
        names: Sequence[str],
        ttl: float,
        timeout: Optional[float],
        on_loss: Callable[[], None],
    ) -> None:
        """Times are in milliseconds. With a `timeout` of 0, nothing is waited for."""
        self.settled = Latch()
        """Set once the locks are held, or not to be had."""
        self.noticed = Latch()
        """Set once there is a `notice`, and at the latest when the hold is settled."""
        self.notice = ""
        """Why the wait is taking long. The user's thread logs it, because a slow log handler must not delay renewals."""
        self.granted_at = 0.0
        """When the client learned of the grant."""
        self.over = Latch()
        """Set once nothing is left to do, such as to give them back."""
        self._engine, self._cluster, self._ask, self._names, self._ttl = engine, cluster, ask, names, ttl
        self._does_wait = timeout != 0
        self._locks = (ask.get("namespace"), *names)
        self._is_queued = False
        """Whether it is among those of this program that wait for their locks, as a node has said."""
        self._seen = WAITING, 0.0
        """The state, and until when the locks are held."""
        self.is_wanted, self._is_expired = True, False
        """The notes. The second one: the user has seen the end of the time."""
        self._on_loss, self._is_loss_told = on_loss, False
        self._deadline = None if timeout is None else engine.now() + (timeout or TRY_MS)
        self._tasks: Dict[Request, "asyncio.Task[None]"] = {}
        self._timer: Optional[asyncio.TimerHandle] = None
        self._notice_task: Optional["asyncio.Task[None]"] = None
        self._notice_timer: Optional[asyncio.TimerHandle] = None
        self._begin()

    def start(self) -> None:
        """Sends the first request. Whoever may give up must know this hold before."""
        self._engine.call(self._start)

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing tokens by the names of the locks."""
        return dict(zip(self._names, map(int, self._core.tokens)))

    @property
    def is_left(self) -> bool:
        """Whether the hold is that of a parent process."""
        return self._engine.is_left

    @property
    def is_gone(self) -> bool:
        """Whether the cluster has nothing of it any more, as a node has said."""
        return self._core.is_gone

    def state(self) -> str:
        """How things are by the clock, which the thread of the engine may see later."""
        if self.is_left:
            return LOST
        now = self._engine.now()  # first, because the time may be renewed at any moment
        state, until = self._seen
        if state == HELD and (self._is_expired or now >= until):
            if not self._is_expired:
                self._is_expired = True
                self._on_loss()
                self._engine.call(self.step)
            return LOST
        return RELEASED if state in (WAITING, HELD) and not self.is_wanted else state

    def left(self) -> float:
        """For how many milliseconds the locks are still held, if nothing renews them."""
        return max(self._seen[1] - self._engine.now(), 0.0) if self.state() == HELD else 0.0

    def held_for(self) -> float:
        """Milliseconds since the grant."""
        return self._engine.now() - self.granted_at

    def error(self) -> LeaseholdError:
        """Why the locks are not held."""
        if self.is_left:
            return lost(self._names, "forked")
        return error_of(self._core, self.state(), self._names, self._cluster, self._first)

    def refusal(self) -> Optional[LeaseholdError]:
        """Why a settled hold was never granted. None if it was."""
        return None if self._core.tokens else self.error()

    def release(self) -> None:
        """Gives the locks back, or gives up the wait. It returns at once: `over` tells when it is done."""
        self.is_wanted = False
        self._engine.call(self.step)

    def step(self) -> None:
        """Does what is due. In the thread of the engine, as all that follows."""
        now = self._read_notes()
        if self.is_wanted and self._core.state == LOST and self._core.reason in AWAY and not self._core.tokens:
            self._leave_queue()
            self._begin()
        if self._core.state == WAITING and not self._is_queued:
            self._core.may_begin = self._cluster.waits.admits(self)
        self._core.may_linger = self._may_linger()
        requests = list(iter(lambda: self._core.next(now), None))
        if self._core.state != WAITING or self._is_queued:
            self._cluster.waits.has_asked(self, is_in_vain=self._core.state == FAILED)
        self._publish()
        for request in requests:
            task = self._tasks[request] = self._engine.loop.create_task(self._send(request, self._core))
            if request.wait:
                self._cluster.waits.requests += 1
                task.add_done_callback(self._has_waited)
        for request in set(self._tasks) - set(self._core.open.values()):
            self._tasks.pop(request).cancel()
        if self._timer:
            self._timer.cancel()
        if self._core.over:
            self._engine.drop(self)
        else:
            self._timer = self._engine.loop.call_later(max(self._core.wake - now, 0) / 1000, self.step)

    def wake(self) -> None:
        """Its next request may wait at a node now."""
        self._engine.loop.call_soon(self.step)

    def _may_linger(self) -> bool:
        waits = self._cluster.waits
        if self._core.state == WAITING:
            return not self._is_queued or waits.has_room(self._locks, self)
        return waits.has_room_for_held

    def _has_waited(self, _: object) -> None:
        self._cluster.waits.requests -= 1

    def _leave_queue(self) -> None:
        if self._is_queued:
            self._is_queued = False
            self._cluster.waits.leave(self._locks, self)

    def _begin(self) -> None:
        now = self._engine.now()
        self._first = self._cluster.first
        self._core = Core(
            {"id": secrets.token_hex(16), **self._ask},
            nodes=len(self._cluster.nodes),
            ttl=self._ttl,
            wait=self._does_wait,
            timeout=None if self._deadline is None else self._deadline - now,
            now=now,
        )

    def _start(self) -> None:
        self._engine.carry(self)
        if self._does_wait:
            self._plan_notice()
        self.step()

    def _plan_notice(self) -> None:
        self._notice_timer = self._engine.loop.call_later(NOTICE_AFTER_S, self._begin_notice)

    def _begin_notice(self) -> None:
        if (self._is_queued or self._core.trouble[1]) and may_report(self._cluster):
            self._notice_task = self._engine.loop.create_task(self._explain_wait())
        else:
            self._plan_notice()

    async def _explain_wait(self) -> None:
        if self._core.trouble[1]:
            why = f"retrying after a failure at {trouble_of(self._core, self._cluster, self._first)}"
        else:
            why = await blocker(self._cluster, self._ask.get("namespace"), self._names) or "queued"
            why += " (use timeout=0 to fail instead)"
        self.notice = f"waiting for {', '.join(self._names)}: {why}"
        self.noticed.set()

    async def _send(self, request: Request, core: Core) -> None:
        node = (self._first + request.node) % len(self._cluster.nodes)
        try:
            status, answer = await self._cluster.post(node, request.path, request.body, is_short=not request.wait)
        except Exception as error:  # Whatever it is, the hold goes on with another node.
            core.failed(request.number, _in_words(error), self._read_notes())
        else:
            now = self._read_notes()
            core.answered(request.number, status, answer, now)
            if core.state == WAITING and core.answer and core is self._core and not self._is_queued:
                self._is_queued = True
                self._cluster.waits.enter(self._locks, Place(self, core.ahead if request.number == 1 else FIRST, now), core.began)
        self._tasks.pop(request, None)
        self.step()

    def _read_notes(self) -> float:
        """Has the core know what the user's side has seen and wants. Returns the time."""
        now = self._engine.now()
        if self._is_expired:
            self._core.expire(now)
        elif not self.is_wanted:
            self._core.release(now)
        return now

    def _publish(self) -> None:
        if self._core.state == HELD and self._seen[0] == WAITING:
            self.granted_at = self._engine.now()
        self._seen = self._core.state, self._core.until
        if self._core.state == LOST and self._core.tokens and not self._is_loss_told:
            self._is_loss_told = True
            self._on_loss()
        if self._core.state != WAITING:
            self._leave_queue()
            self.settled.set()
            self.noticed.set()
            for pending in self._notice_timer, self._notice_task:
                if pending:
                    pending.cancel()
        if self._core.over:
            self.over.set()


def _in_words(error: Exception) -> str:
    """What is wrong with a node, and the way out where there is one."""
    if isinstance(error, ConnectionRefusedError):
        return "connection refused: is the node running? (set LEASEHOLD_HTTP to use another, or start one with `leasehold dev`)"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"{error.verify_message} (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)"
    if isinstance(error, ssl.SSLError):
        return f"{error.reason or error} (if this node does not use TLS, use an http:// address)"
    if isinstance(error, ConnectionError):
        return f"{os.strerror(error.errno) if error.errno else error} (the default HTTP port is 7402)"
    return str(error) or type(error).__name__
