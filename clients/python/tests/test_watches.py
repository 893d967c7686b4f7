"""Reads and watches while nodes fail, against scripted responses."""

import json
import logging
import threading
import unittest
from unittest import mock

from fake import FakeCluster, FakeNode
from leasehold_client import Locks, Refused, Unavailable
from leasehold_client.testing import FakeLocks

GONE = 410, '{"reason": "REVISION_GONE"}'
NO_LEADER = 503, '{"reason": "NO_LEADER", "message": "no quorum"}'


def events(revision, *names):
    return 200, json.dumps({"events": [{"type": "granted", "revision": revision, "name": name} for name in names], "revision": revision})


class WatchTest(unittest.TestCase):
    def client(self, *scripts):
        """Starts a node for each script, which maps `after` to a response. Other requests hang."""
        finished = threading.Event()
        self.nodes = [FakeNode(FakeCluster()) for _ in scripts]
        for node, script in zip(self.nodes, scripts):
            node.read = lambda body, script=script: script.get(body.get("after")) or (finished.wait() and NO_LEADER)
            self.addCleanup(node.stop)
        self.addCleanup(finished.set)
        locks = Locks([node.address for node in self.nodes])
        locks.cluster()[1].first = 0
        return locks

    def test_watch_resumes_on_another_node_after_a_crash(self):
        with self.client({None: events("1"), "1": events("2", "a")}, {"2": events("3", "b")}).watch_prefix("") as watch:
            self.assertEqual(watch.next(30).name, "a")
            self.nodes[0].stop()
            self.assertEqual(watch.next(30).name, "b")

    @mock.patch("leasehold_client._reader.WATCH_POLL_MS", 0)
    @mock.patch("leasehold_client._read_request.RESPONSE_TIMEOUT_MS_MAX", 200)
    def test_watch_leaves_a_hung_node(self):
        with self.client({None: events("1")}, {"1": events("2", "a")}).watch("a") as watch:
            self.assertEqual(watch.next(30).revision, "2")

    def test_no_gap_is_reported_if_another_node_has_the_events(self):
        with self.client({None: events("1"), "1": GONE}, {"1": (200, "{}")}, {"1": events("2", "a")}).watch("a") as watch:
            self.assertEqual(watch.next(30).type, "granted")

    @mock.patch("leasehold_client._read_request.GAP_GRACE_MS", 10)
    def test_watch_reports_a_gap_and_restarts_if_no_available_node_has_the_events(self):
        for other_nodes in [], [dict.fromkeys((None, "1", "7"), NO_LEADER)]:
            script = {None: events("1"), "1": NO_LEADER, "7": events("8", "a")}
            with self.client(script, *other_nodes).watch("a") as watch:
                script.update({None: events("7"), "1": GONE})
                self.assertEqual([watch.next(30).type for _ in range(2)], ["gap", "granted"])

    @mock.patch("leasehold_client._read_request.UNREACHABLE_MS", 10)
    def test_started_watch_logs_an_outage_and_continues(self):
        script = {None: events("1"), "1": NO_LEADER}
        with mock.patch.object(logging.getLogger("leasehold_client"), "warning", lambda *_: script.update({"1": events("2", "a")})):
            with self.client(script).watch("a") as watch:
                self.assertEqual(watch.next(30).name, "a")

    @mock.patch("leasehold_client._read_request.UNREACHABLE_MS", 10)
    def test_read_or_new_watch_fails_during_an_outage(self):
        locks = self.client({None: NO_LEADER})
        for call in locks.get, locks.list, locks.watch:
            self.assertRaisesRegex(Unavailable, "no quorum", call, "a")

    def test_rejection_is_raised_after_the_earlier_events(self):
        watch = self.client({None: events("1"), "1": events("2", "a"), "2": (401, '{"reason": "TOKEN_UNKNOWN"}')}).watch("a")
        self.assertEqual(watch.next(30).name, "a")
        self.assertRaisesRegex(Refused, "TOKEN_UNKNOWN", watch.next, 30)

    def test_older_nodes_are_reported(self):
        self.assertRaisesRegex(Refused, "upgrade the nodes", self.client({None: (404, '{"reason": "UNKNOWN_CALL"}')}).watch, "a")

    def test_response_may_exceed_the_size_limit_of_holds(self):
        with self.client({None: events("1"), "1": events("2", *["a" * 500] * 3000)}).watch_prefix("a") as watch:
            self.assertEqual(watch.next(30).revision, "2")

    @mock.patch("leasehold_client._watch.UNREAD_MAX", 2)
    def test_slow_reader_misses_no_events(self):
        locks = FakeLocks()
        with locks.watch("a") as watch:
            for _ in range(5):
                locks.lock("a")(lambda: None)()
            self.assertEqual([watch.next(30).type for _ in range(10)], ["granted", "released"] * 5)


if __name__ == "__main__":
    unittest.main()
