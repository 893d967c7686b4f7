"""Carries one hold: between its core, the connections, and the user, who may be in any thread."""

from __future__ import annotations

import asyncio
import math
from typing import Dict, Hashable, Mapping, Optional, Sequence

from ._call import Call
from ._cluster import Cluster
from ._core import FAILED, FIRST_ATTEMPT, HELD, LOST, RELEASED, UNREACHABLE, WAITING, Core
from ._engine import Engine
from ._latch import Latch
from ._notices import NOTICE_AFTER_S, blocker, may_report
from ._timers import Bucket
from ._words import describe, error_of, lost, trouble_of
from .errors import LeaseholdError

# So ends a wait whose client was away for too long, for example asleep. It begins anew.
AWAY = ("expired", "unknown")


class Keeper:
    """Only the thread of the engine changes the core. The others read what it has published, and leave a note of what they see and want.

    So nobody waits for a mutex: see `Latch`.
    """

    def __init__(
        self, engine: Engine, cluster: Cluster, ask: Dict[str, object], names: Sequence[str], ttl: float, timeout: Optional[float]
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
        self.lost = Latch()
        """Set if the locks were held and are lost."""
        self.is_wanted, self._is_expired = True, False
        """The notes. The second one: the user has seen the end of the time."""
        self.is_in_background = False
        """Whether the user has released the locks without waiting for the confirmation."""
        self._release_at = -math.inf
        """A background release waits for `at_least` until then."""
        self._engine, self._cluster, self._ask, self._names, self._ttl = engine, cluster, ask, names, ttl
        self._does_wait = timeout != 0
        self._seen = WAITING, 0.0
        """The state, and until when the locks are held."""
        self._created_at = engine.now()
        self._deadline = math.inf if timeout is None else self._created_at + (timeout or FIRST_ATTEMPT)
        self._calls: Dict[int, Call] = {}
        """By request number."""
        self._is_starting = self._uses_long_polls = False
        """Whether it has or awaits a turn in `Cluster.starting`, and in `Cluster.long_polls`."""
        self._timer: Optional[Bucket] = None
        self._timer_at = self._notice_at = math.inf
        self._notice_task: Optional["asyncio.Task[None]"] = None
        self._begin(self._created_at)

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
        if self._engine.is_left:
            return LOST
        now = self._engine.now()  # first, because the time may be renewed at any moment
        state, until = self._seen
        if state == HELD and not self.is_in_background and (self._is_expired or now >= until):
            if not self._is_expired:
                self._is_expired = True
                self.lost.set()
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
        self._release_at = -math.inf
        self.is_wanted = False
        self._engine.call(self.step)

    def release_in_background(self, at_least: float) -> None:
        """Like `release`, but later acquires of these locks wait for it. The locks are kept until `at_least` after the grant."""
        if self.is_wanted:
            self._release_at = self.granted_at + at_least if at_least and self._seen[0] == HELD else -math.inf
        self.is_in_background, self.is_wanted = True, False
        self._engine.call(self.step)

    def step(self) -> None:
        """Does what is due. In the thread of the engine, as all that follows."""
        self._advance(self._read_notes())

    def wake(self, _cause: object = None) -> None:
        self._engine.loop.call_soon(self.step)

    def on_timer(self) -> None:
        self._cancel_timer()
        self.step()

    def on_response(self, call: Call, status: int, body: object) -> bool:
        if not self._take_back(call):
            return True
        now = self._read_notes()
        is_valid = self._core.answered(call.request.number, status, body, now)
        if is_valid:
            self._advance(now)
        else:
            self.wake()  # The caller first demotes the address, so the next request goes to another one.
        return is_valid

    def on_failure(self, call: Call, error: Exception) -> None:
        if self._take_back(call):
            self._core.failed(call.request.number, describe(error), self._read_notes())
            self.step()

    def on_interruption(self, call: Call) -> None:
        if self._take_back(call):
            self._core.interrupted(call.request.number, self._read_notes())
            self.step()

    def _take_back(self, call: Call) -> bool:
        """Returns False if the call was cancelled."""
        if self._calls.get(call.request.number) is not call:
            return False
        del self._calls[call.request.number]
        return True

    def _begin(self, now: float) -> None:
        self._first = 0
        """The configured node that is the core's node 0."""
        self._core = Core(
            self._ask, nodes=len(self._cluster.nodes), ttl=self._ttl, wait=self._does_wait, timeout=self._deadline - now, now=now
        )
        self._core.may_begin = False

    def _start(self) -> None:
        self._engine.carry(self)
        self.step()

    def _read_notes(self) -> float:
        """Has the core know what the user's side has seen and wants. Returns the time."""
        now = self._engine.now()
        if self._is_expired:
            self._core.expire(now)
        elif not self.is_wanted and now >= self._release_at:
            self._core.release(now)
        return now

    def _advance(self, now: float) -> None:
        core, cluster = self._core, self._cluster
        if core.state == LOST and self.is_wanted and core.reason in AWAY and not core.tokens:
            self._begin(now)
            self._cancel_calls()
            core = self._core
        wake = math.inf
        if not core.over:
            if not core.may_begin and core.state == WAITING:
                wake = self._try_to_begin(now)
            self._send_requests(now)
        if self._calls.keys() != core.open.keys():
            self._cancel_calls()
        if self._is_starting and (core.was_heard or core.state != WAITING):
            self._is_starting = False
            cluster.starting.leave(self)
            if core.state == FAILED and core.reason == "unreachable":
                cluster.starting.admit_all()  # The others would otherwise fail one batch at a time.
        if core.over:
            self._finish()
        else:
            if core.state == WAITING:
                wake = min(wake, self._check_notice(now))
            elif self.is_in_background:
                if core.state == HELD:
                    wake = self._release_at
                else:
                    cluster.releases.add(self.over, self._locks())
            self._set_timer(min(wake, core.wake), now)
        self._publish(now)

    def _try_to_begin(self, now: float) -> float:
        """Permits the first request, unless the hold has to wait for its turn or a release. Returns when to check again at the latest."""
        core, cluster = self._core, self._cluster
        release = cluster.releases.blocking(self._locks()) if cluster.releases.pending and not self._is_starting else None
        if release:
            limit = min(max(self._deadline, self._created_at + FIRST_ATTEMPT), self._created_at + UNREACHABLE)
            if now < limit:
                release.then(self.wake)
                return limit
            release.forget(self.wake)
            self._first = cluster.first
            core.give_up("a background release is still unconfirmed", now)
            return math.inf
        self._is_starting = True
        if cluster.starting.take(self):
            core.may_begin, self._first, self._ask["id"] = True, cluster.first, self._engine.new_id()
            if self._does_wait and not self._notice_task:
                self._notice_at = now + NOTICE_AFTER_S * 1000
        return math.inf

    def _send_requests(self, now: float) -> None:
        core, cluster = self._core, self._cluster
        nodes = len(cluster.nodes)
        if core.awaited:
            late = self._calls.get(core.awaited.number) if now >= core.awaited.overdue else None
            if late and late.carrier:
                late.carrier.on_late(late)
        elif core.is_heard:
            if cluster.is_at_leader:
                self._first = (cluster.first - core.node) % nodes
            if core.state in (WAITING, HELD):
                core.may_linger = self._may_long_poll((self._first + core.node) % nodes)
        # The core awaits each request, so it has at most one to send.
        request = core.next(now)
        if request:
            node = (self._first + request.node) % nodes
            if request.wait and core.state == HELD and cluster.is_plain(node):
                self._uses_long_polls = True
                cluster.long_polls.take(self)
            call = self._calls[request.number] = Call(self, request)
            cluster.send(node, call)

    def _may_long_poll(self, node: int) -> bool:
        """On the plain path, a queued hold keeps its turn until the grant. A held lock gets one per request, if no hold waits for it."""
        is_plain = self._cluster.is_plain(node)
        if is_plain and self._core.state == WAITING:
            self._uses_long_polls = True
            return self._cluster.long_polls.take(self)
        if self._uses_long_polls:
            self._leave_long_polls()
        return not is_plain or self._cluster.long_polls.has_room

    def _leave_long_polls(self) -> None:
        self._uses_long_polls = False
        self._cluster.long_polls.leave(self)

    def _cancel_calls(self) -> None:
        """Cancels the calls whose responses no longer count."""
        for number in self._calls.keys() - self._core.open.keys():
            call = self._calls.pop(number)
            if call.carrier:
                call.carrier.cancel(call)

    def _locks(self) -> Sequence[Hashable]:
        namespace = self._ask.get("namespace", "default")
        return [(namespace, name) for name in self._names]

    def _set_timer(self, at: float, now: float) -> None:
        """An earlier timer stays: an extra step is harmless, and most holds end before it."""
        if at < self._timer_at:
            self._cancel_timer()
            self._timer, self._timer_at = self._engine.timers.add(max(at, now), self), at

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.pop(self, None)
            self._timer, self._timer_at = None, math.inf

    def _check_notice(self, now: float) -> float:
        """Starts to explain a long wait, if that is due. Returns when to check again, apart from the hold's other steps."""
        if now < self._notice_at:
            return self._notice_at
        if (self._core.was_heard or self._core.trouble[1]) and may_report(self._cluster):
            self._notice_at = math.inf
            self._notice_task = self._engine.loop.create_task(self._explain_wait())
        return math.inf

    async def _explain_wait(self) -> None:
        if self._core.trouble[1]:
            why = f"retrying after a failure at {trouble_of(self._core, self._cluster, self._first)}"
        else:
            why = await blocker(self._cluster, self._ask.get("namespace"), self._names) or "queued"
            why += " (use timeout=0 to fail instead)"
        self.notice = f"waiting for {', '.join(self._names)}: {why}"
        self.noticed.set()

    def _finish(self) -> None:
        self._cancel_timer()
        self._engine.drop(self)
        if self.is_in_background:
            self._cluster.releases.remove(self.over)

    def _publish(self, now: float) -> None:
        core = self._core
        state, previous = core.state, self._seen[0]
        if state == HELD and previous == WAITING:
            self.granted_at = now
        self._seen = state, core.until
        if state != previous:
            if state != HELD and self._uses_long_polls:
                self._leave_long_polls()
            if state == LOST and core.tokens:
                self.lost.set()
            if previous == WAITING:
                self.settled.set()
                self.noticed.set()
                if self._notice_task:
                    self._notice_task.cancel()
        if core.over:
            self.over.set()
