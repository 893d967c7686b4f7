"""Drives one hold: connects its state machine to the cluster and to the user, who may be on any thread."""

import asyncio
import math
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from .._common.latch import Latch
from .._common.log import log
from .._common.timers import Bucket
from .._connection.call import LOSS_PATH, Call, Destination
from .._connection.failure import describe_error
from .._info import parse_slots
from .._selection.constants import PAUSE_MS, PAUSES_MAX, TRY_LOCK_MS, UNREACHABLE_MS
from ..errors import LeaseholdError, LockLost
from .cluster import Cluster
from .engine import Engine, exit_error
from .messages import OWN_PROCESS_HINT, REENTRANT_HINT, hold_error, json_objects, kept_lock_error, lock_lost
from .notices import NOTICE_AFTER_S, claim_notice, describe_holders
from .reporter import Reporter
from .state_machine import FAILED_STATUS, FAILED, HELD, LOST, LOST_STATUS, MAX_HOLD, RELEASED, WAITING, StateMachine

# A queued hold is lost for these reasons if the client was inactive for too long, as in a suspend. The wait then restarts.
RESTART_REASONS = ("expired", "unknown")
# How often an interrupted hold checks whether the program has begun to exit.
EXIT_CHECK_MS = 250


class Hold:
    """One acquisition of a set of locks, from the first request to the release.

    Only the engine thread modifies the state machine. Other threads read the published state, and set flags to request a release or report
    an expiry. No mutex is needed; `Latch` explains why that matters.
    """

    reporter: Reporter | None = None
    acquirer = 0
    """The `Actor.number` of the thread or task that started the acquire."""
    _missed_limit_count = 0
    """How often the wait for a background release should have ended during a pause."""
    is_stopped = False
    """Whether the program is exiting, so that the wait or the work must end."""
    is_stop_signaled = False
    """Whether the shutdown of an event loop is waiting for work under these locks, so that the work must end."""
    is_interrupted = False
    """Whether a shutdown or the client has ended the `with` block while other threads ran, so that the block has not released the locks."""
    _was_lost_before_interrupt = False
    _has_exit_begun: Callable[[], bool]
    """Whether the exit has followed that interrupt."""
    is_block_running = False
    """Whether a `with` block has acquired the locks, and has not ended."""
    _exit_status: int | None = None
    is_loss_awaited = False
    """Whether the program was waiting for `lost` when the loss was detected."""

    def __init__(
        self,
        engine: Engine,
        cluster: Cluster,
        fields: dict[str, object],
        names: Sequence[str],
        ttl: float,
        timeout: float | None,
        max_hold: float,
    ) -> None:
        """Times are in milliseconds. A `timeout` of 0 is a try-lock."""
        self.settled = Latch()
        """Set once the acquire has succeeded or failed."""
        self.notice_ready = Latch()
        """Set once `notice` is available or the hold is settled, whichever is first."""
        self.notice = ""
        """The reason for a long wait. The user's thread logs it, because a slow log handler must not delay renewals."""
        self.granted_at = 0.0
        """When the client received the grant."""
        self.done = Latch()
        """Set once the hold has ended and its release, if any, has finished."""
        self.lost = Latch()
        """Set if the locks are lost after being granted."""
        self.loss_detected = Latch()
        """Set after `lost`, but only by a real loss. An exit, an interrupt and the program itself can set `lost`, too."""
        self._identity = object()
        """Identifies this hold in its errors, which must stay picklable."""
        self.pins: set[Latch] = set()
        """One latch for each running `pinned` block. It is set when that block ends."""
        self.is_in_use, self._is_expired = True, False
        """Flags set by user threads: `is_in_use` is cleared on release, and `_is_expired` is set when the user observes the expiry."""
        self.is_background_release = False
        """Whether the user has released the locks without waiting for the confirmation."""
        self._release_at = -math.inf
        """The earliest time for a background release, as required by `at_least`."""
        self._engine, self.cluster, self._fields, self._names, self._ttl = engine, cluster, fields, names, ttl
        self._should_wait, self.max_hold = timeout != 0, max_hold
        self._published_state = WAITING, 0.0
        """The state and the local deadline, as published for user threads."""
        self.created_at = self._resumed_at = engine.now()
        self._wait_deadline = math.inf if timeout is None else self.created_at + (timeout or TRY_LOCK_MS)
        self._calls: dict[int, Call] = {}
        """In-flight calls by request number."""
        self._pool = cluster.transport.pool
        self._responder: Destination | None = None
        """The address that sent the last response."""
        self._is_starting = self._uses_long_polls = False
        """Whether the hold has or is queued for a slot in `Cluster.start_slots` and `Cluster.long_polls`, respectively."""
        self._timer: Bucket | None = None
        self._timer_at = self._notice_at = math.inf
        self._notice_task: asyncio.Task[None] | None = None
        self._reset_machine(self.created_at)

    def __str__(self) -> str:
        return ", ".join(self._names)

    def start(self) -> None:
        """Starts the acquire. The caller must store the hold first, so that it can release it if interrupted."""
        self._engine.call(self._start)

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing tokens by lock name."""
        return dict(zip(self._names, map(int, self._machine.tokens)))

    @property
    def slots(self) -> Mapping[str, tuple[int, ...]]:
        """The slots by lock name."""
        return dict(zip(self._names, map(parse_slots, json_objects(self._machine.grants))))

    @property
    def was_granted(self) -> bool:
        return bool(self._machine.tokens)

    @property
    def is_queued(self) -> bool:
        """Whether a node has responded that the request must wait. Only the engine thread may read it."""
        return self._machine.state == WAITING and self._machine.has_response

    @property
    def is_inherited(self) -> bool:
        """Whether the hold was inherited from a parent process through a fork."""
        return self._engine.is_inherited

    @property
    def is_removed(self) -> bool:
        """Whether the hold is known not to exist in the cluster."""
        return self._machine.is_removed

    @property
    def may_outlive_process(self) -> bool:
        """Whether a real cluster may still have the grant."""
        is_lease_running = self._engine.now() < self._machine.release_deadline
        return self.was_granted and is_lease_running and not self.is_removed and not self.cluster.transport.is_in_memory

    @property
    def is_exiting(self) -> bool:
        """Whether the exit has stopped this hold, or is about to. The failed check of another hold can end this one's block first."""
        return self.is_stopped or self._engine.is_exiting

    @property
    def is_kept_for_exit(self) -> bool:
        """Whether the block was interrupted, and the program is now exiting."""
        return self.is_interrupted and self.is_in_use and (self.is_stopped or self._has_exit_begun())

    def state(self) -> str:
        """Returns the current state. It reads the clock, so it can detect an expiry before the engine thread does."""
        if self._engine.is_inherited:
            return LOST
        now = self._engine.now()  # Read before the deadline, which a renewal may extend at any moment.
        state, local_deadline = self._published_state
        if state == HELD and not self.is_background_release and (self._is_expired or now >= local_deadline):
            if not self._is_expired:
                self._is_expired = True
                self._signal_loss()
                self._engine.call(self.step)
            return LOST
        if (self.is_stopped or self.is_stop_signaled or self.is_interrupted) and state == HELD and self.is_in_use:
            return LOST
        return RELEASED if state in (WAITING, HELD) and not self.is_in_use else state

    def remaining_ms(self) -> float:
        """Returns the milliseconds until the local deadline, or 0 if the locks are not held."""
        return max(self._published_state[1] - self._engine.now(), 0.0) if self.state() == HELD else 0.0

    def held_ms(self) -> float:
        """Returns the milliseconds since the grant."""
        return self._engine.now() - self.granted_at

    def error(self) -> LeaseholdError:
        """Returns the exception that explains why the locks are not held."""
        error = self._new_error()
        if isinstance(error, LockLost):
            error._source = self._identity
        return error

    def has_reported(self, error: BaseException) -> bool:
        """Returns whether `error` is a loss of this hold, or a group of nothing else."""
        if isinstance(error, BaseExceptionGroup):
            return all(map(self.has_reported, error.exceptions))
        return isinstance(error, LockLost) and error._source is self._identity

    def _new_error(self) -> LeaseholdError:
        if self.is_inherited:
            return lock_lost(self._names, "forked")
        if (self.is_stopped or (self.is_stop_signaled and self.is_in_use)) and self._machine.state == HELD:
            return lock_lost(self._names, "released", "the program is exiting")
        if self.is_interrupted and self.is_in_use and not self._was_lost_before_interrupt:
            if self._machine.state == HELD or self._machine.reason == "expired":
                return lock_lost(self._names, "released", "its block was interrupted")
        return hold_error(self._machine, self.state(), self._names, has_priority="priority" in self._fields)

    def acquire_error(self) -> LeaseholdError | None:
        """Returns why a settled hold was never granted, or None if it was granted. Raises if the program is exiting."""
        if self._machine.tokens:
            return None
        if self.is_stopped:
            raise exit_error() if self._engine.is_exiting else kept_lock_error(self._names)
        return self.error()

    def end_block(self, exit_status: int | None) -> None:
        """Records the ending of the outermost `with` block for the release, unless the block has released the locks itself."""
        if self.is_in_use:
            self._exit_status = LOST_STATUS if self._is_really_lost() else exit_status
        self.is_block_running = False

    def mark_crashed(self) -> None:
        """Makes the exit's release report a failure, unless the program has released the locks or its block has a status."""
        if self.is_in_use and self._exit_status is None:
            self._exit_status = FAILED_STATUS

    def signal_stop(self) -> None:
        """Makes the holder's checks fail. The locks are still renewed."""
        self.is_stop_signaled = True
        self.lost.set()

    def interrupt(self, has_exit_begun: Callable[[], bool]) -> None:
        """Signals the loss, and keeps the locks for the threads that may still work under them.

        The locks are renewed only while `has_exit_begun` returns true. If the program goes on instead, they expire.
        """
        self._has_exit_begun = has_exit_begun
        self._was_lost_before_interrupt = self._is_really_lost()
        self.is_interrupted = True
        self.lost.set()
        self._engine.call(self.step)

    @contextmanager
    def pinned(self) -> Iterator[None]:
        """Postpones a release until the block ends, and keeps the locks renewed after an interrupt. Raises LockLost if they are not held.

        The pin is added before the state is read, and the engine reads the two in the opposite order. So either this thread sees a
        concurrent release, or the engine sees the pin.
        """
        pin = Latch()
        self.pins.add(pin)
        try:
            if self.state() != HELD:
                raise self.error()
            yield
        finally:
            self.pins.discard(pin)
            self._engine.call(self.step)
            pin.set()

    def release_body(self) -> Mapping[str, object]:
        """Returns the request that releases the locks, for a sender other than the state machine."""
        status = self._machine.exit_status or self._exit_status
        return {"id": self._fields["id"], **({} if status is None else {"exit_status": status})}

    def release(self) -> None:
        """Releases the locks or cancels the wait. Returns immediately; `done` is set on completion."""
        self._release_at = -math.inf
        self.is_in_use = False
        self._engine.call(self.step)

    def release_in_background(self, at_least: float) -> None:
        """Like `release`, but later acquires of these locks wait for it. The locks stay held until `at_least` ms after the grant."""
        if self.is_in_use:
            self._release_at = self.granted_at + at_least if at_least and self._published_state[0] == HELD else -math.inf
        self.is_background_release, self.is_in_use = True, False
        self._engine.call(self.step)

    def warn_in_background(self, message: str) -> None:
        self._engine.call(lambda: self._engine.callbacks.submit(log.warning, message))

    def _is_really_lost(self) -> bool:
        """An exit or an interrupt makes `state` report a loss, too, but only to stop the work."""
        return self.state() == LOST and (self._is_expired or self._published_state[0] == LOST)

    def _signal_loss(self) -> None:
        if self.lost.has_callbacks:
            self.is_loss_awaited = True
        self.lost.set()
        self.loss_detected.set()

    def step(self) -> None:
        """Advances the hold. This method and all below it run on the engine thread."""
        self._advance(self._apply_user_flags())

    def wake(self, _cause: object = None) -> None:
        self._engine.loop.call_soon(self.step)

    def stop(self) -> None:
        """Cancels the wait, or makes the holder's checks fail. A granted lock stays held until it is released."""
        self.is_stopped = True
        if not (self.is_in_use and (self._machine.state == HELD or self._machine.is_lapsing)):
            self.release()
        self.step()

    def on_timer(self) -> None:
        now = self._apply_user_flags()
        self._cancel_timer()
        self._advance(now)

    def on_response(self, call: Call, status: int, body: object) -> None:
        if self._remove_call(call):
            now, poll = self._apply_user_flags(), self._machine.loss_poll
            if call.request.path != LOSS_PATH:
                self._responder = call.destination
                # Only the responses to renewals show that the poll's connection is alive.
                if poll.request and not call.shares_connection(self._calls[poll.request.number]):
                    poll.end()
            self._machine.on_response(call.request.number, status, body, now)
            self._advance(now)

    def on_failure(self, call: Call, error: Exception) -> None:
        if self._remove_call(call):
            self._machine.on_failure(call.request.number, describe_error(call.request.node, error), self._apply_user_flags())
            self.step()

    def on_interruption(self, call: Call) -> None:
        if self._remove_call(call):
            self._machine.on_interruption(call.request.number, self._apply_user_flags())
            self.step()

    def on_loss(self, response: Mapping[str, object]) -> None:
        """Applies a loss without waiting for a loss poll, which makes tests with the fake deterministic."""
        self._machine.lose(response, self._engine.now())
        self.step()

    def _remove_call(self, call: Call) -> bool:
        """Stops tracking `call`. Returns False if it was already cancelled."""
        if self._calls.get(call.request.number) is not call:
            return False
        del self._calls[call.request.number]
        self._read_pool()
        return True

    def _read_pool(self) -> None:
        """Runs at the start and after each request, but not at every step, so that other holds cannot keep postponing this one."""
        self._machine.address_count, self._machine.not_before = len(self._pool.addresses), self._pool.not_before

    def _reset_machine(self, now: float) -> None:
        timeout = self._wait_deadline - now
        self._machine = StateMachine(self._fields, ttl=self._ttl, wait=self._should_wait, timeout=timeout, now=now, max_hold=self.max_hold)
        self._machine.may_start = False

    def _start(self) -> None:
        self._engine.register(self)
        if self._engine.is_exiting:
            self.stop()
        self.step()

    def _apply_user_flags(self) -> float:
        """Passes a pause, and an expiry or a release from user threads, to the state machine. Returns the current time."""
        now = self._engine.now()
        # A user thread writes these in the opposite order, so a release is never seen without its status.
        is_in_use, self._machine.is_block_running = self.is_in_use, self.is_block_running
        self._machine.exit_status = self._machine.exit_status or self._exit_status
        self._machine.may_renew = not self.is_interrupted or self.is_kept_for_exit or bool(self.pins)
        if now > self._timer_at + PAUSE_MS:
            self._cancel_timer()
            self._machine.on_pause(now)
        if self._is_expired:
            self._machine.expire(now)
        if not is_in_use and not self.pins and (now >= self._release_at or self._machine.is_lapsing):
            self._machine.release(now)
        return now

    def _advance(self, now: float) -> None:
        machine, cluster = self._machine, self.cluster
        if machine.state == LOST and self.is_in_use and machine.reason in RESTART_REASONS and not machine.tokens:
            self._reset_machine(now)
            self._cancel_calls()
            machine = self._machine
        wake_at = math.inf
        if not machine.is_done:
            if not machine.may_start and machine.state == WAITING:
                wake_at = self._try_start(now)
            self._send_requests(now)
        if self._calls:
            self._cancel_calls()
        if self._is_starting and (machine.has_response or machine.state != WAITING):
            self._is_starting = False
            cluster.start_slots.release(self)
            if machine.state == FAILED and machine.reason == "unreachable":
                cluster.start_slots.admit_all()  # Otherwise the queued holds would fail one batch at a time.
        if machine.is_done:
            self._finish()
        else:
            if machine.state == WAITING:
                wake_at = min(wake_at, self._check_notice(now))
            elif self.is_background_release:
                if machine.state == HELD:
                    wake_at = math.inf if self.pins else self._release_at
                else:
                    cluster.releases.add(self.done, self.lock_keys())
            elif machine.state == HELD and not machine.may_renew:
                wake_at = now + EXIT_CHECK_MS
            self._set_timer(min(wake_at, machine.wake_at), now)
        self._publish(now)

    def _try_start(self, now: float) -> float:
        """Allows the first request, unless the hold must wait for a slot or a pending release. Returns the latest time to check again."""
        machine, cluster = self._machine, self.cluster
        release = cluster.releases.find_blocking(self.lock_keys()) if cluster.releases.pending and not self._is_starting else None
        if release:
            limit = min(max(self._wait_deadline, self._resumed_at + TRY_LOCK_MS), self._resumed_at + UNREACHABLE_MS)
            # Compare with the limit instead of the timer, which is not set before the first step.
            if now > limit + PAUSE_MS and self._missed_limit_count < PAUSES_MAX:
                self._missed_limit_count += 1
                self._resumed_at, limit = now, now + TRY_LOCK_MS
            if now < limit:
                release.add_callback(self.wake)
                return limit
            release.remove_callback(self.wake)
            machine.fail_to_start("a background release is still unconfirmed", now)
            return math.inf
        self._is_starting = True
        if cluster.start_slots.try_acquire(self):
            machine.may_start, self._fields["id"] = True, self._engine.new_id()
            self._read_pool()
            if self._should_wait and not self._notice_task:
                self._notice_at = now + NOTICE_AFTER_S * 1000
        return math.inf

    def _send_requests(self, now: float) -> None:
        machine = self._machine
        if machine.current:
            overdue_call = self._calls.get(machine.current.number) if now >= machine.current.overdue_at else None
            if overdue_call and overdue_call.abort:
                overdue_call.destination.on_overdue(overdue_call)
                self._read_pool()
        elif machine.is_node_responsive and machine.state == WAITING:
            endpoint = self._pool.addresses[0]
            machine.is_node_responsive = endpoint is self._responder
            machine.may_long_poll = self._may_long_poll(endpoint.is_plain)
        if machine.state == HELD and not machine.loss_poll.request:
            machine.may_long_poll = self._may_long_poll(self._pool.addresses[0].is_plain)
        while request := machine.next_request(now):
            if request.path == LOSS_PATH and self._pool.addresses[0].is_plain:
                self._uses_long_polls = True
                self.cluster.long_polls.try_acquire(self)
            call = self._calls[request.number] = Call(self, request)
            self.cluster.transport.send(call)

    def _may_long_poll(self, is_plain: bool) -> bool:
        """Returns whether the next request may be a long poll. Only plain HTTP limits them.

        A queued hold keeps its slot until the grant. A held lock keeps one while its loss poll is open, which has no time limit.
        Held locks may therefore use only half of the slots.
        """
        if is_plain and self._machine.state == WAITING:
            self._uses_long_polls = True
            return self.cluster.long_polls.try_acquire(self)
        if self._uses_long_polls:
            self._release_long_poll_slot()
        return not is_plain or self.cluster.long_polls.is_half_free

    def _release_long_poll_slot(self) -> None:
        self._uses_long_polls = False
        self.cluster.long_polls.release(self)

    def _cancel_calls(self) -> None:
        """Cancels the calls that the state machine no longer tracks."""
        for call in [call for call in self._calls.values() if not self._machine.expects_response(call.request)]:
            del self._calls[call.request.number]
            if call.abort:
                call.abort(call)

    def lock_keys(self) -> Sequence[Hashable]:
        namespace = self._fields.get("namespace", "default")
        return [(namespace, name) for name in self._names]

    def _set_timer(self, at: float, now: float) -> None:
        """Sets the timer, unless an earlier one is pending: an extra step is harmless, and most holds end before it fires."""
        if at < self._timer_at:
            self._cancel_timer()
            self._timer_at = max(at, now)
            self._timer = self._engine.timers.add(self._timer_at, self)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.pop(self, None)
            self._timer, self._timer_at = None, math.inf

    def _check_notice(self, now: float) -> float:
        """Starts building the notice for a long wait, if it is due. Returns when to wake up for it."""
        if now < self._notice_at:
            return self._notice_at
        if self._machine.has_response or self._machine.failure:
            own = self._find_own_holder(now)
            if claim_notice(self.cluster, is_self_wait=own is not None):
                self._notice_at = math.inf
                self._notice_task = self._engine.loop.create_task(self._explain_wait(own))
        return math.inf

    async def _explain_wait(self, own: Hold | None) -> None:
        """A wait gets only one notice, so a temporary failure must not hide a holder in this process."""
        causes = [f"retrying after a failure at {self._machine.failure}"] if self._machine.failure else []
        if own and own.acquirer == self.acquirer and own._fields["owner"] == self._fields["owner"]:
            causes.append(f"already held by this thread or task ({REENTRANT_HINT})")
        elif own:
            causes.append(f"held by {own._fields['owner']}: this process already holds it ({OWN_PROCESS_HINT})")
        elif not causes:
            holders = await describe_holders(self.cluster, self._fields.get("namespace"), self._names)
            causes.append(f"{holders or 'queued'} (use timeout=0 to fail instead)")
        self.notice = f"waiting for {self}: {'; '.join(causes)}"
        self.notice_ready.set()

    def _find_own_holder(self, now: float) -> Hold | None:
        """Returns a hold of this process that has had one of these locks since before this request, which may be nested in its work."""
        cluster = self.cluster
        if cluster.holders_listed_at < max(self.created_at, now - NOTICE_AFTER_S * 1000):
            cluster.holders, cluster.holders_listed_at = {}, now
            for other in self._engine.holds:
                if isinstance(other, Hold) and other.cluster is cluster and other._machine.state == HELD:
                    for key in other.lock_keys():
                        cluster.holders.setdefault(key, []).append(other)
        holders = (other for key in self.lock_keys() for other in cluster.holders.get(key, ()) if isinstance(other, Hold))
        earlier = [other for other in holders if other.granted_at <= self.created_at and other.state() == HELD]
        return min(earlier, key=lambda other: other.acquirer != self.acquirer, default=None)

    def _finish(self) -> None:
        self._cancel_timer()
        self._engine.unregister(self)
        if self.is_background_release:
            self.cluster.releases.remove(self.done)

    def _publish(self, now: float) -> None:
        machine = self._machine
        state, previous = machine.state, self._published_state[0]
        if state == HELD and previous == WAITING:
            self.granted_at = now
        self._published_state = state, machine.local_deadline
        if self.reporter:
            self.reporter.update(machine, now)
        if state != previous:
            if state != HELD and self._uses_long_polls:
                self._release_long_poll_slot()
            if state == LOST and machine.tokens:
                self._signal_loss()
                if machine.reason == MAX_HOLD:  # Work that hangs never sees the loss.
                    self._engine.callbacks.submit(log.warning, str(self.error()))
                    self.wake()  # A release may be waiting for `at_least`.
            if previous == WAITING:
                self.settled.set()
                self.notice_ready.set()
                if self._notice_task:
                    self._notice_task.cancel()
        if machine.is_done:
            self.done.set()
