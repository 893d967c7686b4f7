"""What a hold does next. It has no sockets, threads and clocks: it is told what came back, and what time it is.

Every client of Leasehold does the same: tests/vectors/README.md has the rules, and scripts that play them. All times are in milliseconds.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Dict, Mapping, Optional, Tuple

HOLD, RELEASE = "/v1/hold", "/v1/release"
WAITING, HELD, LOST, REFUSED, FAILED, RELEASED = "waiting", "held", "lost", "refused", "failed", "released"

# Errors that another node would give, too. All others are a matter of the node.
FINAL_STATUS = frozenset((400, 401, 403, 405, 409, 413, 415, 429))
# How long a node may keep an answer back, as a part of the ttl and at most.
POLL, POLL_MAX = 1 / 6, 10_000.0
# How long an answer may take beyond that.
PATIENCE, PATIENCE_MAX = 1 / 12, 2_500.0
# A lock that is held for less costs no renewal.
RENEWAL_MIN = 1_000.0
PAUSE_MIN = 50.0
# Who does not hold the locks yet hears after this time that no node answers.
UNREACHABLE = 10_000.0
# The first attempt may take this long, however short the wait limit. One node may be silent for 2.5 s of it.
FIRST_ATTEMPT = 3_000.0
# Requests without an answer: one may still come.
OPEN_MAX = 4

# How much a failure says of the cluster: that nothing came back, that a node is silent, what a node said.
CUT, SILENT, TOLD = range(3)

NO_NODE = "unexpected response: is this a Leasehold node?"
TOO_OLD = "unknown call: this is an older node, or not a Leasehold node"


@dataclass(eq=False)
class Request:
    """A request to send now."""

    __slots__ = ("number", "node", "path", "body", "sent", "wait", "overdue")

    number: int
    node: int
    path: str
    body: Mapping[str, object]
    sent: float
    wait: float
    """How long the node may keep the answer back."""
    overdue: float
    """From then on, another node is asked, too."""


class Core:
    """One hold, from its first request to the answer to its release."""

    def __init__(self, ask: Mapping[str, object], *, nodes: int, ttl: float, wait: bool, timeout: Optional[float], now: float) -> None:
        self.state = WAITING
        self.began = now
        """When the first request was sent."""
        self.reason = ""
        """Why it is no longer waiting or held."""
        self.answer: Mapping[str, object] = {}
        """What a node last said about it."""
        self.tokens: Tuple[str, ...] = ()
        self.until = -math.inf
        self.trouble: Tuple[int, str] = (0, "")
        """Of the failures since a node last helped, the one that says most: the node, and what was wrong."""
        self._weight = CUT
        self.over = False
        """Whether nothing is left to do."""
        self.is_gone = False
        """Whether the cluster has nothing of it any more, as a node has said."""
        self.may_begin = True
        """Whether the first request may be sent. Too many at once would be late."""
        self.may_linger = True
        """Whether a node may keep an answer back until there is news. It costs a connection."""
        self.open: Dict[int, Request] = {}
        """The requests whose answers count."""
        self._ask, self._nodes, self._ttl, self._wait = ask, nodes, ttl, wait
        self._patience = min(ttl * PATIENCE, PATIENCE_MAX)
        self._deadline = math.inf if timeout is None else now + timeout
        self._path = HOLD
        self.awaited: Optional[Request] = None
        self._send_at = now
        self._heard: Optional[Request] = None
        """The last request, if it was answered. The next one follows from that."""
        self.node = 0
        """Where the next request goes."""
        self._sends = self._requests = 0
        self._held_at_most = now
        self.is_heard = False
        """Whether that node has responded, and no request has failed since."""
        self.was_heard = False
        """Whether any node has responded."""
        self._was_interrupted = False
        self._failures = self._prompt_failures = 0
        self._failing_since = math.inf

    def next(self, now: float) -> Optional[Request]:
        """What to send now. Ask until there is nothing more."""
        if self.awaited and now >= self.awaited.overdue:
            self._note(self.awaited, "request timed out", SILENT, now)
            self._go_on(self.awaited, now)
        self.look(now)
        if self.over or self.awaited or now < self._due:
            return None
        return self._send(now)

    @property
    def wake(self) -> float:
        """When `next` may have something to do, if nothing comes back before."""
        soonest = self.awaited.overdue if self.awaited else self._due
        if self.state == HELD:
            return min(soonest, self.until)
        if self.state == WAITING:
            return min(soonest, self._wait_ends, self._failing_since + UNREACHABLE)
        return min(soonest, self._held_at_most)

    @property
    def _wait_ends(self) -> float:
        """The wait limit applies to queueing. Before the first response, it applies only once every node has failed outright."""
        if self.was_heard or self._prompt_failures >= self._nodes:
            return self._deadline
        return max(self._deadline, self.began + FIRST_ATTEMPT) if self._sends else math.inf

    @property
    def _due(self) -> float:
        """When the next request is to be sent."""
        if self._heard is None:
            return self._send_at if self.may_begin else math.inf
        if not self.may_linger:
            return self._heard.sent + min(self._ttl * POLL, POLL_MAX)
        if self.state == HELD:
            return self._heard.sent + min(self._ttl * PATIENCE, RENEWAL_MIN)
        # A node that does not wait is not asked without a break.
        return self._heard.sent + (PAUSE_MIN if self._heard.wait else 0)

    def look(self, now: float) -> None:
        """Sees what the time has ended."""
        if self.state == HELD:
            if now >= self.until:
                self.expire(now)
        elif self.state == WAITING:
            if now >= self._deadline and self.was_heard and not self._failures:
                self._end(REFUSED, "timeout", now)
            elif now >= self._failing_since + UNREACHABLE or (now >= self._deadline and now >= self._wait_ends):
                self._end(FAILED, "unreachable", now)
        elif now >= self._held_at_most:
            self._finish(is_gone=False)

    def expire(self, now: float) -> None:
        """The user has seen the end of the time. That is final, whatever answers have come since."""
        if self.state == HELD:
            self._end(LOST, "expired", now)

    def give_up(self, why: str, now: float) -> None:
        """Ends a hold that could not send its first request in time."""
        self.trouble = (0, why)
        self._end(FAILED, "unreachable", now)

    def release(self, now: float) -> None:
        """The user gives the locks back, or no longer wants them."""
        self.look(now)
        if self.state in (WAITING, HELD):
            self._end(RELEASED, "released", now)

    def answered(self, number: int, status: int, body: object, now: float) -> bool:
        """A node has answered a request. `body` is its JSON, or anything else if it was none. Returns False if the node is at fault."""
        request = self.open.get(number)
        if request is None:
            return True
        answer: Mapping[str, object] = body if isinstance(body, dict) else {}
        reason = answer.get("reason")
        is_final = status in FINAL_STATUS and isinstance(reason, str)
        if status == 200:
            flaw = self._take_in(request, answer, now)
        elif is_final and request is self.awaited and self.state != HELD:
            self._refuse(str(reason), answer, now)
            return True
        else:
            flaw = str(answer.get("message") or reason or (TOO_OLD if status == 404 else NO_NODE))
        if flaw:
            self.failed(number, f"{flaw} (HTTP {status})", now, TOLD)
        return is_final or not flaw

    def failed(self, number: int, why: str, now: float, weight: int = CUT) -> None:
        """A request got no answer that helps, and will get none."""
        request = self.open.pop(number, None)
        if request is not None:
            self._note(request, why, weight, now)
            if request is self.awaited:
                self._prompt_failures += 1
                self._go_on(request, now)

    def interrupted(self, number: int, now: float) -> None:
        """A working connection was closed. The request is repeated at once, and only a second interruption in a row is a failure."""
        if self._was_interrupted or self.awaited is None or self.awaited.number != number:
            self.failed(number, "connection closed without a response", now)
        else:
            del self.open[number]
            self.awaited, self._heard, self.is_heard, self._send_at, self._was_interrupted = None, None, False, now, True

    def _send(self, now: float) -> Request:
        self._requests += 1
        self.began = now if self._requests == 1 else self.began
        body: Dict[str, object] = {"id": self._ask.get("id")}
        wait = 0.0
        if self._path == HOLD:
            self._sends += 1
            self._held_at_most = now + self._ttl
            body = {**self._ask, "ttl_ms": round(self._ttl), "send": self._sends}
            if self.tokens:
                body["token"] = self.tokens[0]
            if self._wait or self.tokens:
                # Only a node that has just answered is trusted to keep an answer back.
                wait = min(self._ttl * POLL, POLL_MAX) if self.is_heard and self.may_linger else 0.0
                body["wait_ms"] = int(wait)
        request = Request(self._requests, self.node, self._path, body, now, wait, now + wait + self._patience)
        self.awaited = self.open[request.number] = request
        if len(self.open) > (OPEN_MAX if self.may_linger else 1):
            del self.open[min(self.open)]
        return request

    def _take_in(self, request: Request, answer: Mapping[str, object], now: float) -> str:
        """Does what an answer says, or returns what is wrong with it."""
        state = answer.get("state")
        if request.path == RELEASE:
            if not isinstance(answer.get("released"), bool):
                return NO_NODE
            if self.state == RELEASED and self.tokens and not answer["released"] and isinstance(answer.get("reason"), str):
                self.state, self.reason, self.answer = LOST, str(answer["reason"]), answer
            self._finish(is_gone=True)
        elif state == "held":
            return self._grant(request, answer, now)
        elif state == "waiting":
            if self.state == WAITING:
                self.answer = answer
            self._hear(request)
        elif state == "lost":
            self._end(LOST, str(answer.get("reason", "unknown")), now, answer, release=False)
        elif state == "refused" and self.state == WAITING:
            self._end(REFUSED, str(answer.get("reason", "held")), now, answer, release=self._sends > 1)
        else:
            return NO_NODE
        return ""

    def _grant(self, request: Request, answer: Mapping[str, object], now: float) -> str:
        ttl, tokens = answer.get("ttl_ms"), _tokens(answer.get("locks"))
        if not isinstance(ttl, (int, float)) or not ttl > 0 or not tokens:
            return NO_NODE
        until = request.sent + min(ttl, self._ttl)
        if self.state == WAITING and until <= now:
            return "the response arrived after the lease had expired"
        if self.state == HELD and tokens != self.tokens:
            # Taken anew, so it is another lock.
            self._end(LOST, "unknown", now)
            return ""
        self.state, self.tokens = HELD, tokens
        self.until = max(self.until, until)
        self._hear(request)
        return ""

    def _hear(self, request: Request) -> None:
        """A node has answered. Answers to earlier requests tell nothing new."""
        del self.open[request.number]
        if self.open:
            self.open = {number: later for number, later in self.open.items() if number > request.number}
        self.node, self.is_heard, self.was_heard, self._was_interrupted = request.node, True, True, False
        self._failures, self._failing_since = 0, math.inf
        self.trouble, self._weight = (0, ""), CUT
        if request is self.awaited:
            self.awaited, self._heard = None, request

    def _note(self, request: Request, why: str, weight: int, now: float) -> None:
        # A holder that notices a failure this late was paused, so the node is not at fault.
        was_paused = self.state == HELD and now >= min(self.until, request.overdue + PATIENCE_MAX)
        if request.path == HOLD and weight >= self._weight and not was_paused:
            self.trouble, self._weight = (request.node, why), weight

    def _go_on(self, request: Request, now: float) -> None:
        """The awaited answer does not come, so the next node is asked. After each round through all nodes there is a longer pause."""
        self.awaited, self._heard, self.is_heard = None, None, False
        if self.node == request.node:
            self.node = (request.node + 1) % self._nodes
        self._failures += 1
        self._failing_since = min(self._failing_since, now)
        rounds, rest = divmod(self._failures, self._nodes)
        self._send_at = now if rest else now + min(PAUSE_MIN * 2.0 ** min(rounds - 1, 10), self._patience)

    def _refuse(self, reason: str, answer: Mapping[str, object], now: float) -> None:
        """A node has said what every node would say."""
        if self._path == RELEASE:
            self._finish(is_gone=False)
        else:
            self._end(FAILED, reason, now, answer, release=self._sends > 1)

    def _end(self, state: str, reason: str, now: float, answer: Optional[Mapping[str, object]] = None, release: bool = True) -> None:
        self.state, self.reason = state, reason
        if answer is not None:
            self.answer = answer
        self.open.clear()
        self._path, self.awaited, self._heard, self._send_at, self._failures = RELEASE, None, None, now, 0
        if not release or self._sends == 0:
            self._finish(is_gone=True)

    def _finish(self, is_gone: bool) -> None:
        if not self.over:
            self.over, self.is_gone = True, is_gone
        self.open.clear()
        self.awaited = None


def _tokens(locks: object) -> Tuple[str, ...]:
    """The tokens in an answer, in the order of the request. None if one is missing."""
    tokens = []
    for lock in locks if isinstance(locks, list) else ():
        token = str(lock.get("token") or "") if isinstance(lock, dict) else ""
        if not token.isdecimal():
            return ()
        tokens.append(token)
    return tuple(tokens)
