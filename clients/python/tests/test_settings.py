"""Parsing and validation of addresses, access tokens and lock options."""

import os
import subprocess
import tempfile
import unittest
from datetime import timedelta
from pathlib import Path
from unittest import mock

import dev_node
from leasehold_client import Locks, permits, shared
from leasehold_client._connection.settings import load_nodes, load_token


def parse_addresses(value, token=""):
    return [str(node) for node in load_nodes(value, "", token)]


class SettingsTest(unittest.TestCase):
    def test_common_address_formats_are_parsed(self):
        addresses = parse_addresses("'a_1.';https://c http://d: https://[fe80::1]:1")
        self.assertEqual(addresses, ["http://a_1.:7402", "https://c:443", "http://d:80", "https://[fe80::1]:1"])

    def test_omitted_nodes_come_from_the_environment(self):
        with mock.patch.dict(os.environ, LEASEHOLD_HTTP=" 'a:1,b:2' "):
            self.assertEqual(parse_addresses(None), ["http://a:1", "http://b:2"])
        with mock.patch.dict(os.environ, LEASEHOLD_HTTP=""):
            self.assertEqual(parse_addresses(None), ["http://127.0.0.1:7402"])

    def test_invalid_addresses_are_rejected_with_a_hint(self):
        for value, pattern in [
            ("::1", "needs brackets"),
            ("a:1\r\nX: y", "must be a number"),
            ([], "set LEASEHOLD_HTTP"),
        ]:
            with self.subTest(value), self.assertRaisesRegex(ValueError, pattern):
                parse_addresses(value)

    def test_non_string_address_is_rejected(self):
        for value in 7402, [7402]:
            self.assertRaisesRegex(TypeError, "expected a string such as '10.0.0.1:7402'", Locks, value)

    def test_ca_file_without_a_certificate_is_rejected(self):
        with tempfile.TemporaryDirectory() as directory:
            for text in "", "\r\n", "\u00e4":
                Path(directory, "ca").write_text(text, encoding="utf-16")
                self.assertRaisesRegex(ValueError, "cannot load a CA certificate", Locks, "a", tls_ca=f"{directory}/ca")

    def test_endless_file_is_rejected(self):
        problem = "/dev/zero is larger than 16 MiB"
        self.assertRaisesRegex(ValueError, problem, load_nodes, "a", "/dev/zero", "")
        with mock.patch.dict(os.environ, LEASEHOLD_TOKEN_FILE="/dev/zero"):
            self.assertRaisesRegex(ValueError, problem, load_token, None)

    def test_ca_is_read_from_a_pipe(self):
        def load_from(*command):
            with subprocess.Popen(command, stdout=subprocess.PIPE) as source:
                return load_nodes("a", f"/dev/fd/{source.stdout.fileno()}", "")

        [node] = load_from("sh", "-c", '"$0" secret | "$0" secret ca', dev_node.binary())
        self.assertEqual(len(node.tls.get_ca_certs()), 1)
        self.assertRaisesRegex(ValueError, "contains no certificate", load_from, "true")

    def test_token_is_never_sent_unencrypted_to_a_remote_host(self):
        self.assertEqual(len(parse_addresses("127.0.0.1:1,localhost:1,[::1]:1,https://a:1", token="secret")), 4)
        with self.assertRaisesRegex(ValueError, "send the token to http://10.0.0.1:7402 unencrypted") as caught:
            parse_addresses("127.0.0.1:1,10.0.0.1:7402", token="secret")
        self.assertNotIn("secret ", str(caught.exception).replace("leasehold secret", ""))
        self.assertRaisesRegex(ValueError, "contains spaces, line breaks", parse_addresses, "127.0.0.1:1", token="a\nb")

    def test_token_is_read_from_the_token_file(self):
        with (
            tempfile.TemporaryDirectory() as directory,
            mock.patch.dict(os.environ, LEASEHOLD_TOKEN="lht_a", LEASEHOLD_TOKEN_FILE=f"{directory}/a"),
        ):
            self.assertRaisesRegex(ValueError, "cannot read LEASEHOLD_TOKEN_FILE", load_token, None)
            Path(directory, "a").write_text("of-file\n", encoding="utf-8")
            self.assertEqual([load_token(None), load_token("given"), load_token("")], ["of-file", "given", ""])

    def test_token_variable_is_ignored_if_it_holds_a_fencing_token(self):
        for text, token in [("lht_abc", "lht_abc"), (" 'lht_abc' ", "lht_abc"), ("1871234567890123456", "")]:
            with self.subTest(text), mock.patch.dict(os.environ, LEASEHOLD_TOKEN=text, LEASEHOLD_TOKEN_FILE=""):
                self.assertEqual(load_token(None), token)

    def test_variables_set_after_client_creation_are_used(self):
        address = dev_node.address()
        with mock.patch.dict(os.environ, clear=True):
            locks = Locks()
            with mock.patch.dict(os.environ, LEASEHOLD_HTTP=address):
                transport = locks.cluster()[1].transport
            self.assertEqual(transport.pool.addresses[0].url, f"http://{address}")
            self.assertIs(locks.cluster()[1].transport, transport)

    def test_lock_name_must_be_a_string_or_an_integer(self):
        lock = Locks().lock(42, shared(7), permits("mail", limit=5))
        self.assertEqual(str(lock), "42, 7, mail")
        for name in None, True, 1.5, b"a", ["a", "b"], {"mode": "shared"}:
            with self.subTest(name), self.assertRaisesRegex(TypeError, "is not a valid lock name"):
                Locks().lock(name)

    def test_invalid_durations_and_missing_names_are_rejected(self):
        for ttl in 0, float("inf"), float("nan"):
            self.assertRaisesRegex(ValueError, "at least 0.1 seconds", Locks, ttl=ttl)
        self.assertRaisesRegex(ValueError, "seconds", Locks().lock, "orders", timeout=-1)
        for kwargs in {"timeout": "5"}, {"ttl": timedelta(seconds=5)}, {"lock_delay": "1"}:
            with self.subTest(kwargs), self.assertRaisesRegex(TypeError, "expected a number of seconds"):
                Locks().lock("orders", **kwargs)
        self.assertRaisesRegex(ValueError, "missing lock name", Locks().lock)
