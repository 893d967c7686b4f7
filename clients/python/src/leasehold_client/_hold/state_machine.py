"""The state machine of a hold. It has no sockets, threads or clocks: the caller passes in responses and the current time.

The Go, Java and TypeScript clients follow the same rules, which tests/vectors/README.md specifies. All times are in milliseconds.
"""

import math
from collections.abc import Mapping

from .._connection.call import HOLD_PATH, RELEASE_PATH, Request
from .._connection.failure import RANK_BAD_RESPONSE, RANK_NO_RESPONSE, TIMED_OUT, Failure, describe_response
from .._selection.constants import PAUSES_MAX, TRY_LOCK_MS, UNREACHABLE_MS
from .._selection.responses import FINAL, NEW, ONGOING, RENEWAL, ErrorResponse
from .loss_poll import LossPoll

WAITING, HELD, LOST, REFUSED, FAILED, RELEASED = "waiting", "held", "lost", "refused", "failed", "released"
MAX_HOLD = "max_hold"
# The losses that mean, for a waiting hold, that someone has ended it on purpose.
CANCEL_REASONS = ("released", "cancelled", "lease_closed")
# The exit statuses of a block that has returned, of one that has raised, and of one that has lost its lock.
SUCCESS_STATUS, FAILED_STATUS, LOST_STATUS = 0, 1, 76

# The duration of a long poll: this fraction of the TTL, up to the maximum.
LONG_POLL_TTL_FRACTION, LONG_POLL_MS_MAX = 1 / 6, 10_000.0
# The response timeout, which is added to the long poll: this fraction of the TTL, up to the maximum.
TIMEOUT_TTL_FRACTION, RESPONSE_TIMEOUT_MS_MAX = 1 / 12, 2_500.0
# A renewal is due after this fraction of the lease, up to the maximum. That leaves time for an outage of half the TTL, and a retry after it.
RENEWAL_LEASE_FRACTION, RENEWAL_INTERVAL_MS_MAX = 1 / 4, 10_000.0
# A waiter with this many requests ahead of it, after a whole long poll, is not about to be granted.
QUIET_AHEAD_MIN = 2
BACKOFF_MS_MIN = 50.0
# The maximum number of unanswered requests whose responses are still accepted.
IN_FLIGHT_MAX = 4
# The longest TTL that a queued hold requests. If this process never receives the grant, the locks are blocked for that long.
QUEUED_TTL_MS_MAX = 30_000.0


class StateMachine:
    """The state of one hold, from its first request until its release completes."""

    def __init__(
        self, fields: Mapping[str, object], *, ttl: float, wait: bool, timeout: float | None, now: float, max_hold: float = math.inf
    ) -> None:
        self.state = WAITING
        self.started_at = now
        """When the first request was sent, or the last pause ended."""
        self.reason = ""
        """Why the hold ended."""
        self.response: Mapping[str, object] = {}
        """The most recent response that describes the hold's queue position or why it ended."""
        self.tokens: tuple[str, ...] = ()
        self.grants: object = None
        """The `locks` field of the response that granted the hold."""
        self.local_deadline = -math.inf
        self._lease_ends_at = -math.inf
        """The local deadline without the maximum hold. Renewals follow this one, or they would get ever more frequent toward the end."""
        self._max_hold, self._max_hold_ends_at = max_hold, math.inf
        self.is_lapsing = False
        """Whether the hold has ended without a renewal, and the work may still be running. No request is sent until `release`."""
        self.may_renew = True
        """Whether a held lock is renewed. If not, it lapses at the local deadline."""
        self.is_block_running = False
        """Whether a `with` block is using the locks. The release after a loss does not wait for its end, and must report a failure."""
        self.exit_status: int | None = None
        """Sent with the release, unless it is None."""
        self.failure: Failure | None = None
        """The highest-ranked failure since the last successful response."""
        self.address_count = 1
        self.not_before = -math.inf
        """Until the hold is queued, its requests are postponed to this time."""
        self.is_done = False
        """Whether the hold has ended and has no more requests to send."""
        self.is_removed = False
        """Whether the hold is known not to exist in the cluster."""
        self.may_start = True
        """Whether the first request may be sent. Too many concurrent first requests would time out."""
        self.may_long_poll = True
        """Whether requests may use long polling. Without a WebSocket, each long poll occupies a connection."""
        self.in_flight: dict[int, Request] = {}
        """The requests whose responses are still accepted, by number. The loss poll is not among them."""
        self.loss_poll = LossPoll()
        self._fields, self._ttl, self._should_wait = fields, ttl, wait
        self._response_timeout = min(ttl * TIMEOUT_TTL_FRACTION, RESPONSE_TIMEOUT_MS_MAX)
        self._wait_deadline = math.inf if timeout is None else now + timeout
        self._path = HOLD_PATH
        self.current: Request | None = None
        """The newest request, until it completes or times out."""
        self._retry_at = now
        self._last_completed: Request | None = None
        """The most recent request, if it succeeded. The next request is scheduled relative to it."""
        self._attempt_count = self._request_count = 0
        self.release_deadline = now
        """When the lease of the latest request ends, so that no release is needed any more."""
        self.is_node_responsive = False
        """Whether the first address has responded, and no request has failed since."""
        self.has_response = False
        """Whether any request has succeeded."""
        self._was_silent = False
        """Whether a connection has failed its liveness check since the last response. A new one may work."""
        self._failure_count = 0
        self._failing_since = math.inf
        self._pause_count = 0
        self._is_state_stale = False
        """Whether the wait ended during a pause, with no response since. The locks may have been granted meanwhile."""
        self._is_confirming = False
        """Whether the locks were granted for `QUEUED_TTL_MS_MAX`. The hold waits until a request has extended them to the full TTL."""

    def next_request(self, now: float) -> Request | None:
        """Returns the request to send now, if any. Call it until it returns None."""
        if self.current and now >= self.current.overdue_at:
            self._record_failure(self.current, Failure(self.current.node, TIMED_OUT, RANK_NO_RESPONSE), now)
            self._retry(now)
        self.check_deadlines(now)
        if self.is_done:
            return None
        if not self.current and now >= self._next_send_at:
            return self._new_request(now)
        if now >= self._loss_poll_at:
            self._request_count += 1
            return self.loss_poll.open(self._request_count, self._fields.get("id"), self.tokens[0], now)
        return None

    def expects_response(self, request: Request) -> bool:
        return self.in_flight.get(request.number) is request or self.loss_poll.request is request

    @property
    def wake_at(self) -> float:
        """When to call `next_request` again, unless a response arrives first."""
        earliest = self.current.overdue_at if self.current else self._next_send_at
        if self.state == HELD:
            return min(earliest, self.local_deadline, self._loss_poll_at)
        if self.state == WAITING:
            return min(earliest, self._effective_wait_deadline, self._failing_since + UNREACHABLE_MS)
        return min(earliest, self.release_deadline)

    @property
    def expiry_reason(self) -> str:
        """The reason for a loss at the local deadline."""
        return MAX_HOLD if self.local_deadline >= self._max_hold_ends_at else "expired"

    @property
    def _loss_poll_at(self) -> float:
        return self.loss_poll.due_at if self.may_long_poll else math.inf

    @property
    def _is_queued(self) -> bool:
        return self.state == WAITING and self.has_response and not self._is_confirming

    @property
    def _effective_wait_deadline(self) -> float:
        """When the wait ends.

        The wait limit applies to queueing. Before the first response, it cuts the first attempt short only if every address has
        failed outright.
        """
        if self._is_confirming:
            return math.inf
        have_all_failed = self._failure_count >= self.address_count and not self.in_flight and not self._was_silent
        if have_all_failed or (self.has_response and not self._is_state_stale):
            return self._wait_deadline
        return max(self._wait_deadline, self.started_at + TRY_LOCK_MS) if self._attempt_count else math.inf

    @property
    def _next_send_at(self) -> float:
        """When the next request is due."""
        if self.state == HELD and not self.may_renew:
            return math.inf
        if self._last_completed is None:
            if not self.may_start or self.is_lapsing:
                return math.inf
            if self.has_response or self.state != WAITING:
                return self._retry_at
            return max(self._retry_at, self.not_before if self._attempt_count else min(self.not_before, self._wait_deadline))
        if self._is_confirming:
            return self._last_completed.sent_at
        if self.state == HELD:
            lease = self._lease_ends_at - self._last_completed.sent_at
            return self._last_completed.sent_at + math.floor(min(lease * RENEWAL_LEASE_FRACTION, RENEWAL_INTERVAL_MS_MAX))
        if not self.may_long_poll:
            return self._last_completed.sent_at + min(self._ttl * LONG_POLL_TTL_FRACTION, LONG_POLL_MS_MAX)
        # The delay prevents a busy loop if the node responds to long polls immediately.
        return self._last_completed.sent_at + (BACKOFF_MS_MIN if self._last_completed.wait else 0)

    def check_deadlines(self, now: float) -> None:
        """Applies any deadline that has passed: lease expiry, the wait limit, or the end of release retries."""
        if self.state == HELD:
            if now >= self.local_deadline:
                self.expire(now)
        elif self.state == WAITING:
            if now >= self._wait_deadline and self._is_queued and not self._failure_count and not self._is_state_stale:
                self._end(REFUSED, "timeout", now)
            elif now >= self._failing_since + UNREACHABLE_MS or (now >= self._wait_deadline and now >= self._effective_wait_deadline):
                self._end(FAILED, "unreachable", now)
        elif now >= self.release_deadline:
            self._finish(is_removed=False)

    def expire(self, now: float) -> None:
        """Marks a held lock as expired. Once the user has observed the expiry, it is final, even if a renewal has succeeded since."""
        if self.state == HELD:
            self._end(LOST, self.expiry_reason, now)
            self.is_lapsing = self.reason == MAX_HOLD or not self.may_renew

    def lose(self, response: Mapping[str, object], now: float) -> None:
        """Ends a hold that the cluster has already removed."""
        reason = str(response.get("reason", "unknown"))
        if self.state == WAITING and reason in CANCEL_REASONS:
            self._end(FAILED, "WAIT_CANCELLED", now, {"message": "the wait was cancelled"}, release=False)
        else:
            self._end(LOST, reason, now, response, release=False)

    def fail_to_start(self, message: str, now: float) -> None:
        """Ends a hold that could not send its first request in time."""
        self.failure = Failure("", message)
        self._end(FAILED, "unreachable", now)

    def release(self, now: float) -> None:
        """Releases the locks, or cancels the wait for them."""
        self.check_deadlines(now)
        self.is_lapsing = False
        if self.state in (WAITING, HELD):
            self._end(RELEASED, "released", now)

    def on_response(self, number: int, status: int, body: object, now: float) -> None:
        """Handles a response. `body` is the parsed JSON, or any non-dict value if there was none."""
        response: Mapping[str, object] = body if isinstance(body, dict) else {}
        request = self.in_flight.get(number)
        if request is None:
            if self.loss_poll.end_if_numbered(number) and status == 200 and response.get("state") == "lost":
                self.lose(response, now)
            return
        if status == 200 and self._apply_response(request, response, now):
            return
        error = ErrorResponse(status, body)
        if request is self.current and self.state != HELD and error.classify(request.kind)[0] == FINAL:
            self._apply_final_error(error.reason, response, now)
        else:
            self.on_failure(number, describe_response(request.node, error), now)

    def on_failure(self, number: int, failure: Failure, now: float) -> None:
        """Handles a request that has failed and will get no usable response."""
        self.loss_poll.end_if_numbered(number)
        request = self.in_flight.pop(number, None)
        if request is not None:
            self._record_failure(request, failure, now)
            self._was_silent |= failure.rank == RANK_NO_RESPONSE
            if request is self.current:
                self._retry(now)

    def on_interruption(self, number: int, now: float) -> None:
        """Handles a dropped connection by retrying, without counting a failure."""
        self.loss_poll.end_if_numbered(number)
        request = self.in_flight.pop(number, None)
        if request is not None and request is self.current:
            self.current, self._last_completed, self.is_node_responsive = None, None, False
            # The delay prevents a busy loop if a proxy drops every long poll immediately.
            self._retry_at = max(now, request.sent_at + BACKOFF_MS_MIN) if request.wait else now

    def on_pause(self, now: float) -> None:
        """Handles a pause of this process, which is no evidence about the nodes."""
        if self.state != WAITING or not self._attempt_count or self._pause_count >= PAUSES_MAX:
            return
        self._pause_count += 1
        self.started_at, self._failure_count, self._failing_since = now, 0, math.inf
        self._was_silent = True  # A connection attempt from before the pause may be about to time out.
        self._is_state_stale = now >= self._wait_deadline
        if self._is_state_stale or (self.current and now >= self.current.overdue_at):
            self.current, self._last_completed, self.is_node_responsive, self._retry_at = None, None, False, now

    def _new_request(self, now: float) -> Request:
        self._request_count += 1
        self.started_at = now if self._request_count == 1 else self.started_at
        body: dict[str, object] = {"id": self._fields.get("id")}
        wait = 0.0
        if self._path == HOLD_PATH:
            self._attempt_count += 1
            self.release_deadline = now + self._ttl
            ttl = min(self._ttl, QUEUED_TTL_MS_MAX) if self._is_queued else self._ttl
            body = {**self._fields, "ttl_ms": round(ttl), "send": self._attempt_count}
            if self.tokens:
                body["token"] = self.tokens[0]
            elif self._should_wait:
                # Long polls go only to a responsive node, so that a hung node is detected quickly.
                is_long_poll = self.is_node_responsive and self.may_long_poll and not self._is_state_stale and not self._is_confirming
                wait = min(self._ttl * LONG_POLL_TTL_FRACTION, LONG_POLL_MS_MAX) if is_long_poll else 0.0
                body["wait_ms"] = int(wait)
        elif self.exit_status is not None:
            body["exit_status"] = self.exit_status
        kind = RENEWAL if self.state == HELD else NEW if self.state == WAITING and not self.has_response else ONGOING
        is_quiet = wait > 0 and self._is_far_from_grant()
        request = Request(self._request_count, kind, self._path, body, now, wait, now + wait + self._response_timeout, is_quiet, "")
        self.current = self.in_flight[request.number] = request
        if len(self.in_flight) > (IN_FLIGHT_MAX if self.may_long_poll else 1):
            del self.in_flight[min(self.in_flight)]
        return request

    def _is_far_from_grant(self) -> bool:
        ahead, last = self.response.get("ahead"), self._last_completed
        return last is not None and last.wait > 0 and isinstance(ahead, int) and ahead >= QUIET_AHEAD_MIN

    def _apply_response(self, request: Request, response: Mapping[str, object], now: float) -> bool:
        """Applies a 200 response. Returns False if it is not a valid result."""
        state = response.get("state")
        if request.path == RELEASE_PATH:
            if not isinstance(response.get("released"), bool):
                return False
            if self.state == RELEASED and self.tokens and not response["released"] and isinstance(response.get("reason"), str):
                self.state, self.reason, self.response = LOST, str(response["reason"]), response
            self._finish(is_removed=True)
        elif state == "held":
            return self._apply_grant(request, response, now)
        elif state == "waiting":
            if self.state == WAITING:
                self.response, self._is_confirming = response, False
            self._record_success(request)
        elif state == "lost":
            self.lose(response, now)
        elif state == "refused" and self.state == WAITING:
            self._end(REFUSED, str(response.get("reason", "held")), now, response, release=self._attempt_count > 1)
        else:
            return False
        return True

    def _apply_grant(self, request: Request, response: Mapping[str, object], now: float) -> bool:
        ttl, tokens = response.get("ttl_ms"), _parse_tokens(response.get("locks"))
        if not isinstance(ttl, (int, float)) or not ttl > 0 or not tokens:
            return False
        local_deadline = request.sent_at + min(ttl, self._ttl)
        if self.state == WAITING and local_deadline <= now:
            failure = Failure(request.node, "the response arrived after the lease had expired", RANK_BAD_RESPONSE)
            self.on_failure(request.number, failure, now)
            return True
        if self.state == HELD and tokens != self.tokens:
            # Different tokens mean a new grant, so the original one was lost.
            self._end(LOST, "unknown", now)
            return True
        if self.state == WAITING:
            self._is_confirming = request.body["ttl_ms"] != round(self._ttl)
            if self._is_confirming:
                self._record_success(request)
                return True
            self.grants, self._max_hold_ends_at = response["locks"], now + self._max_hold
            self.loss_poll.on_grant(now)
        else:
            self.loss_poll.on_renewal(now)
        self.state, self.tokens = HELD, tokens
        self._lease_ends_at = max(self._lease_ends_at, local_deadline)
        self.local_deadline = min(self._lease_ends_at, self._max_hold_ends_at)
        self._record_success(request)
        return True

    def _record_success(self, request: Request) -> None:
        """Records a successful response. Earlier requests are dropped, because their responses would be stale."""
        del self.in_flight[request.number]
        if self.in_flight:
            self.in_flight = {number: later for number, later in self.in_flight.items() if number > request.number}
        self.is_node_responsive, self.has_response, self._was_silent = True, True, False
        self.failure, self._failure_count, self._failing_since = None, 0, math.inf
        if request.sent_at >= self.started_at:
            self._pause_count, self._is_state_stale = 0, False
        if request is self.current:
            self.current, self._last_completed = None, request

    def _record_failure(self, request: Request, failure: Failure, now: float) -> None:
        # If a holder detects a failure this late, the process was paused, so the node is not at fault.
        was_paused = self.state == HELD and now >= min(self.local_deadline, request.overdue_at + RESPONSE_TIMEOUT_MS_MAX)
        if request.path == HOLD_PATH and not was_paused and (self.failure is None or failure.rank >= self.failure.rank):
            self.failure = failure

    def _retry(self, now: float) -> None:
        """Schedules the request after a failed one. After as many failures as there are addresses, it backs off exponentially."""
        self.current, self._last_completed, self.is_node_responsive = None, None, False
        self.loss_poll.end()  # Its node may be the one that has failed.
        self._failure_count += 1
        self._failing_since = min(self._failing_since, now)
        rounds, rest = divmod(self._failure_count, self.address_count)
        longest = self._response_timeout / 2 if self.state == HELD else self._response_timeout
        self._retry_at = now if rest else now + min(BACKOFF_MS_MIN * 2.0 ** min(rounds - 1, 10), longest)

    def _apply_final_error(self, reason: str, response: Mapping[str, object], now: float) -> None:
        """Ends the hold, or its release, after an error that every node would return."""
        if self._path == RELEASE_PATH:
            self._finish(is_removed=False)
        else:
            self._end(FAILED, reason, now, response, release=self._attempt_count > 1)

    def _end(self, state: str, reason: str, now: float, response: Mapping[str, object] | None = None, release: bool = True) -> None:
        if state == LOST and self.tokens and self.is_block_running:
            self.exit_status = LOST_STATUS
        self.state, self.reason = state, reason
        if response is not None:
            self.response = response
        self.in_flight.clear()
        self.loss_poll.end()
        self._path, self.current, self._last_completed, self._retry_at, self._failure_count = RELEASE_PATH, None, None, now, 0
        if not release or self._attempt_count == 0:
            self._finish(is_removed=True)

    def _finish(self, is_removed: bool) -> None:
        if not self.is_done:
            self.is_done, self.is_removed = True, is_removed
        self.in_flight.clear()
        self.current = None


def _parse_tokens(locks: object) -> tuple[str, ...]:
    """Returns the fencing tokens of a response in request order, or an empty tuple if any is missing or invalid."""
    tokens = []
    for lock in locks if isinstance(locks, list) else ():
        token = str(lock.get("token") or "") if isinstance(lock, dict) else ""
        if not token.isdecimal():
            return ()
        tokens.append(token)
    return tuple(tokens)
