"""Addresses and tokens, as people write them."""

import os
import tempfile
import unittest
from datetime import timedelta
from pathlib import Path
from unittest import mock

from fake import Cluster, Node
from leasehold_client import Locks, Refused, permits, shared
from leasehold_client._settings import nodes_of, token_of
from leasehold_client._text import decode


def read(given, token=""):
    return [str(node) for node in nodes_of(given, "", token)]


class Settings(unittest.TestCase):
    def test_addresses_are_read_as_people_write_them(self):
        self.assertEqual(read("a:1, http://b:2/ ,https://c"), ["http://a:1", "http://b:2", "https://c:443"])
        self.assertEqual(read(["[::1]:7402", "https://[fe80::1]:1"]), ["http://[::1]:7402", "https://[fe80::1]:1"])
        self.assertEqual(
            read("'a_1.';;\"HTTP://B/x/y//\"\n[::1] http://c:"), ["http://a_1.:7402", "http://b:80/x/y", "http://[::1]:7402", "http://c:80"]
        )

    def test_the_environment_says_what_is_left_out(self):
        with mock.patch.dict(os.environ, LEASEHOLD_HTTP=" 'a:1,b:2' "):
            self.assertEqual(read(None), ["http://a:1", "http://b:2"])
        with mock.patch.dict(os.environ, LEASEHOLD_HTTP=""):
            self.assertEqual(read(None), ["http://127.0.0.1:7402"])

    def test_bad_addresses_are_refused_with_the_way_out(self):
        for given, words in [
            ("a:1,b:65536", "entry 2.*1 to 65535"),
            ("a:0", "1 to 65535"),
            ("::1", "needs brackets"),
            ("grpc://a:1", "use http:// or https://"),
            ("a:port", "must be a number"),
            ("http://a:1/path?x", "query"),
            ("a#x", "fragment"),
            ("a:1\r\nX: y", "must be a number"),
            ([], "set LEASEHOLD_HTTP"),
        ]:
            with self.subTest(given), self.assertRaisesRegex(ValueError, words):
                read(given)

    def test_an_address_that_is_no_text_is_refused(self):
        for given in 7402, [7402]:
            self.assertRaisesRegex(TypeError, "expected a string such as '10.0.0.1:7402'", Locks, given)

    def test_a_password_in_an_address_is_not_shown(self):
        for given in "https://user:hunter2@a:1", "user:hunter2,x@a", "user:hunter2/@a", "user:hunter2://@a":
            with self.subTest(given):
                with self.assertRaises(ValueError) as caught:
                    read(given)
                self.assertNotIn("hunter2", str(caught.exception))

    def test_files_saved_on_windows_are_decoded(self):
        for encoding in "utf-8", "utf-16-le", "utf-16-be":
            for mark in "", "\ufeff":
                self.assertEqual(decode(f"{mark}a\r\nb\r".encode(encoding)), "a\nb\n")
        self.assertRaisesRegex(ValueError, "not UTF-8 or UTF-16", decode, b"a\xff")

    def test_a_ca_file_without_a_certificate_does_not_trust_the_system(self):
        with tempfile.TemporaryDirectory() as directory:
            for text in "", "\r\n", "\u00e4":
                Path(directory, "ca").write_text(text, encoding="utf-16")
                self.assertRaisesRegex(ValueError, "cannot load a CA certificate", Locks, "a", tls_ca=f"{directory}/ca")

    def test_a_client_recovers_from_a_bad_token_file_at_first_use(self):
        node = Node(Cluster())
        self.addCleanup(node.stop)
        node.token = "lht_a"
        with tempfile.TemporaryDirectory() as directory, mock.patch.dict(os.environ, LEASEHOLD_TOKEN_FILE=f"{directory}/a"):
            lock = Locks(node.address).lock("orders")
            self.assertRaisesRegex(ValueError, "cannot read LEASEHOLD_TOKEN_FILE", lock.acquire)
            Path(directory, "a").write_text("lht a", encoding="utf-8")
            self.assertRaisesRegex(ValueError, "invalid token", lock.acquire)
            Path(directory, "a").write_text("", encoding="utf-8")
            self.assertRaises(Refused, lock.acquire)
            Path(directory, "a").write_text("lht_a\r\n", encoding="utf-16")
            with lock:
                pass

    def test_a_token_never_goes_over_the_network_in_the_clear(self):
        self.assertEqual(len(read("127.0.0.1:1,localhost:1,[::1]:1,https://a:1", token="secret")), 4)
        with self.assertRaisesRegex(ValueError, "send the token to http://10.0.0.1:7402 unencrypted") as caught:
            read("127.0.0.1:1,10.0.0.1:7402", token="secret")
        self.assertNotIn("secret ", str(caught.exception).replace("leasehold secret", ""))
        self.assertRaisesRegex(ValueError, "contains spaces, line breaks", read, "127.0.0.1:1", token="a\nb")

    def test_a_token_may_stand_in_a_file(self):
        with (
            tempfile.TemporaryDirectory() as folder,
            mock.patch.dict(os.environ, LEASEHOLD_TOKEN="lht_a", LEASEHOLD_TOKEN_FILE=f"{folder}/a"),
        ):
            self.assertRaisesRegex(ValueError, "cannot read LEASEHOLD_TOKEN_FILE", token_of, None)
            Path(folder, "a").write_text("of-file\n", encoding="utf-8")
            self.assertEqual([token_of(None), token_of("given"), token_of("")], ["of-file", "given", ""])

    def test_a_token_may_stand_in_a_variable_where_leasehold_lock_puts_another_one(self):
        for text, token in [("lht_abc", "lht_abc"), (" 'lht_abc' ", "lht_abc"), ("1871234567890123456", "")]:
            with self.subTest(text), mock.patch.dict(os.environ, LEASEHOLD_TOKEN=text, LEASEHOLD_TOKEN_FILE=""):
                self.assertEqual(token_of(None), token)

    def test_variables_may_be_set_after_the_locks_are_made(self):
        node = Node(Cluster())
        self.addCleanup(node.stop)
        with mock.patch.dict(os.environ, clear=True):
            locks = Locks()
            with mock.patch.dict(os.environ, LEASEHOLD_HTTP=node.address), locks.lock("orders", timeout=5):
                pass
            with locks.lock("orders", timeout=5):
                pass

    def test_a_lock_is_kept_when_its_token_is_replaced(self):
        node = Node(Cluster())
        self.addCleanup(node.stop)
        with tempfile.TemporaryDirectory() as folder, mock.patch.dict(os.environ, LEASEHOLD_TOKEN_FILE=f"{folder}/a"):
            Path(folder, "a").write_text("lht_old", encoding="utf-8")
            node.token = "lht_old"
            with Locks(node.address).lock("orders", ttl=3):
                Path(folder, "a").write_text("lht_new", encoding="utf-8")
                node.token = "lht_new"
            self.assertIsNone(node.cluster.holder("orders"))
            node.token = "lht_newer"
            self.assertRaisesRegex(Refused, "the token is unknown", Locks(node.address).lock("orders").acquire)

    def test_a_number_is_a_name_and_other_things_are_not(self):
        lock = Locks().lock(42, shared(7), permits("mail", limit=5))
        self.assertEqual(str(lock), "42, 7, mail")
        for name in None, True, 1.5, b"a", ["a", "b"], {"mode": "shared"}:
            with self.subTest(name), self.assertRaisesRegex(TypeError, "is not a valid lock name"):
                Locks().lock(name)

    def test_times_that_make_no_sense_are_refused(self):
        self.assertRaisesRegex(ValueError, "0.1 to 86400 seconds", Locks, ttl=0)
        self.assertRaisesRegex(ValueError, "seconds", Locks().lock, "orders", timeout=-1)
        for named in {"timeout": "5"}, {"ttl": timedelta(seconds=5)}, {"lock_delay": "1"}:
            with self.subTest(named), self.assertRaisesRegex(TypeError, "expected a number of seconds"):
                Locks().lock("orders", **named)
        self.assertRaisesRegex(ValueError, "missing lock name", Locks().lock)


if __name__ == "__main__":
    unittest.main()
