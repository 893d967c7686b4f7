"""A threaded web service under load."""

import random
import sqlite3
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from leasehold_client import LeaseholdError, Locks
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

locks = Locks()


class Shop(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            with locks.lock(self.path, timeout=5) as lock:
                Ledger().deposit(self.path, if_correct(lock.token))
            self.send_response_only(204)
        except (LeaseholdError, sqlite3.IntegrityError):
            self.send_response_only(503)
        self.end_headers()


def buy() -> None:
    connection = HTTPConnection("127.0.0.1", server.server_port)
    connection.request("POST", f"/products/{random.randrange(3)}")
    connection.getresponse().close()


exit_on_sigterm()
server = ThreadingHTTPServer(("127.0.0.1", 0), Shop)
for _ in range(3):
    threading.Thread(target=repeat, args=[buy], daemon=True).start()
server.serve_forever()
