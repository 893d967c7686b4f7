"""Runs the test vectors that all clients share. tests/vectors/README.md describes the steps."""

import json
import unittest
from pathlib import Path

from leasehold_client._common.clock import SuspendAwareClock
from leasehold_client._connection.call import HOLD_PATH, LOSS_PATH
from leasehold_client._connection.failure import RANK_NO_CONNECTION, RANK_NO_RESPONSE, Failure
from leasehold_client._hold.state_machine import StateMachine

VECTORS_DIR = Path(__file__).resolve().parents[3] / "tests" / "vectors"


class VectorRunner:
    def __init__(self):
        self.monotonic = self.wall = 1_000_000.0
        self.clock = SuspendAwareClock(lambda: (self.monotonic, self.wall))
        self.machine = None
        self.unchecked = []  # Requests that no `sends` step has matched yet.
        self.requests = []
        self.unanswered = []  # Without the loss polls.
        self.lists_loss_polls = False

    def run_step(self, step):
        ((kind, args),) = step.items()
        if kind == "sends":
            return self.expect_request(args)
        if kind == "is":
            return self.expect_state(args)
        assert not self.unchecked, f"unexpected requests: {self.unchecked}"
        getattr(self, {"clock": "advance_clock", "answers": "respond", "linger": "set_long_poll"}.get(kind, kind))(args)
        if kind == "clock" and args.get("unpolled"):
            return None
        while request := self.machine.next_request(self.clock.now()):
            if request.path != LOSS_PATH or self.lists_loss_polls:
                self.unchecked.append(request)

    def start(self, args):
        fields = {"id": "0123456789abcdef0123456789abcdef", "locks": args["locks"]}
        self.machine = StateMachine(fields, ttl=args["ttl_ms"], wait=args["wait"], timeout=args["timeout_ms"], now=self.clock.now())
        self.machine.address_count = args["nodes"]
        self.lists_loss_polls = args.get("loss_polls", False)
        self.delay_ms(args.get("delay_ms", 0))

    def delay_ms(self, delay):
        self.machine.not_before = self.clock.now() + delay

    def expect_request(self, args):
        assert self.unchecked, "no request was sent"
        request = self.unchecked.pop(0)
        self.requests.append(request)
        if request.path != LOSS_PATH:
            self.unanswered.append(request)
        actual = {"path": request.path, "body": {field: request.body.get(field) for field in args["body"]}, "quiet": request.is_quiet}
        assert actual == {"quiet": False, **args}, f"actual request: {request}"

    def respond(self, args):
        candidates = self.unanswered
        if "send" in args or "to" in args:
            wanted = args.get("to", HOLD_PATH), args.get("send")
            candidates = [request for request in self.requests if (request.path, request.body.get("send")) == wanted]
        request = candidates[-1]
        self.unanswered = [other for other in self.unanswered if other is not request]
        if "failed" in args:
            rank = RANK_NO_RESPONSE if args["failed"] == "silence" else RANK_NO_CONNECTION
            self.machine.on_failure(request.number, Failure("", args["failed"], rank), self.clock.now())
        else:
            self.machine.on_response(request.number, args["status"], args["body"], self.clock.now())

    def advance_clock(self, args):
        self.monotonic += args["monotonic_ms"]
        self.wall += args["wall_ms"]
        if args.get("paused"):
            self.machine.on_pause(self.clock.now())

    def set_long_poll(self, args):
        self.machine.may_long_poll = args

    def release(self, _args):
        self.machine.release(self.clock.now())

    def expect_state(self, args):
        left = round(max(0, self.machine.local_deadline - self.clock.now()))
        actual = {"state": self.machine.state, "left_ms": left, "token": (self.machine.tokens or (None,))[0], "reason": self.machine.reason}
        assert {field: actual[field] for field in args} == args, f"actual state: {actual}"


class VectorTest(unittest.TestCase):
    def test_state_machine_passes_all_vectors(self):
        paths = sorted(VECTORS_DIR.glob("*.json"))
        self.assertTrue(paths, f"no vectors in {VECTORS_DIR}")
        for path in paths:
            runner = VectorRunner()
            for number, step in enumerate(json.loads(path.read_text(encoding="utf-8"))["steps"], 1):
                with self.subTest(vector=path.name, step=number, content=step):
                    runner.run_step(step)
                    continue
                break  # The remaining steps would fail too.
            else:
                with self.subTest(vector=path.name, step="end"):
                    assert not runner.unchecked, f"unexpected requests: {runner.unchecked}"
