"""Runs the vectors in tests/vectors/selection."""

import json
import math
import unittest
from pathlib import Path

from leasehold_client._selection import constants
from leasehold_client._selection.liveness import Liveness
from leasehold_client._selection.pool import Pool
from leasehold_client._selection.responses import NEW, ErrorResponse


def load(name):
    return json.loads((Path(__file__).resolve().parents[3] / "tests/vectors/selection" / name).read_text(encoding="utf-8"))


class SelectionTest(unittest.TestCase):
    def test_constants(self):
        self.assertEqual({name.lower(): value for name, value in vars(constants).items() if name.isupper()}, load("constants.json"))

    def test_responses(self):
        for vector in load("responses.json"):
            error = ErrorResponse(vector["status"], vector["body"], vector.get("retry_after", ""))
            actual = *error.classify(vector.get("request", NEW)), str(error)
            self.assertEqual(actual, (vector["verdict"], vector["delay_ms"], vector["message"]), vector)

    def test_pool(self):
        events = {
            "start": lambda addresses, **_: pool.replace([], addresses),
            "replace": lambda removed, added, **_: pool.replace(removed, added),
            "success": lambda address, at, **_: pool.on_success(address, at),
            "failure": lambda address, since, at, **_: {"reconnect": pool.on_failure(address, since, at)},
            "timeout": lambda address, since, at, **_: {"reconnect": pool.on_timeout(address, since, at)},
            "role": lambda address, leader, at, **_: {"search": pool.on_role(address, leader, at)},
            "delay": lambda address, delay_ms, at, **_: pool.delay(address, delay_ms, at),
        }
        for vector in load("pool.json"):
            pool = Pool()
            for step in vector["steps"]:
                actual = {**(events[step["do"]](**step) or {}), "order": pool.addresses, "not_before": pool.not_before}
                self.assertEqual({field: actual.get(field, step[field]) for field in step}, step, vector["what"])

    def test_liveness(self):
        for vector in load("liveness.json"):
            for step in vector["steps"]:
                action, round_trip = None, step.get("round_trip_ms", math.inf)
                if step["do"] == "open":
                    liveness = Liveness(round_trip)
                elif step["do"] == "busy":
                    liveness.on_busy(step["at"])
                elif step["do"] == "message":
                    liveness.on_message(step["at"], round_trip)
                else:
                    action = liveness.check(step["at"], step["busy"])
                self.assertEqual((action, liveness.due_at), (step.get("action"), step["due_at"] or math.inf), (vector["what"], step))
