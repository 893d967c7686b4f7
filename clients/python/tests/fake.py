"""In-memory fake nodes that serve the API of docs/http.md, with fault injection."""

import atexit
import base64
import hashlib
import json
import socket
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class FakeCluster:
    """The state shared by the fake nodes: exclusive locks, each with a FIFO queue."""

    def __init__(self):
        self.changed = threading.Condition()
        self.token = 1000
        self.holds = {}  # by id, in arrival order
        self.requests = []  # (node, path, body) of every request

    def holder(self, name):
        now = time.monotonic()
        for hold in self.holds.values():
            if name in hold["names"] and hold["token"] and hold["reason"] is None and hold["until"] > now:
                return hold
        return None

    def handle_hold(self, body):
        """Handles a hold request. A long poll returns as soon as the hold's state changes."""
        names = [lock if isinstance(lock, str) else lock["name"] for lock in body.get("locks") or [body["lock"]]]
        ttl, respond_by = body["ttl_ms"] / 1000, time.monotonic() + min(body.get("wait_ms", 0), body["ttl_ms"] / 3) / 1000
        hold = self.holds.setdefault(body["id"], new_hold(names, body))
        hold["until"] = time.monotonic() + ttl
        while True:
            is_new = not hold["token"] and hold["reason"] is None
            if is_new and not any(self.holder(name) for name in names) and self.is_first_in_queue(body["id"], names):
                self.token += 1
                hold["token"], hold["until"] = self.token, time.monotonic() + ttl
                self.changed.notify_all()
                break
            if is_new and "wait_ms" not in body:
                del self.holds[body["id"]]
                holders = [{"owner": holder["owner"]} for holder in map(self.holder, names) if holder]
                return {"state": "refused", "reason": "held", "name": names[0], "holders": holders, "waiters": 0}
            if is_new and (cycle := self.find_cycle(hold)):
                del self.holds[body["id"]]
                return {"state": "refused", "reason": "deadlock", "cycle": cycle}
            if hold["reason"] or not self.changed.wait(respond_by - time.monotonic()):
                break
        if hold["reason"]:
            return {"state": "lost", "reason": hold["reason"], "note": hold.get("note", "")}
        if hold["token"]:
            locks = [{"name": name, "mode": "exclusive", "token": str(hold["token"])} for name in names]
            return {"state": "held", "ttl_ms": round(ttl * 998), "locks": locks}
        return {"state": "waiting", "ttl_ms": round(ttl * 998), "ahead": 1}

    def find_cycle(self, hold):
        """Returns the deadlock cycle that waiting for `hold` would create, or an empty list."""
        cycle, waiting = [], hold
        while waiting and waiting["actor"]:
            name = next((name for name in waiting["names"] if self.holder(name)), None)
            if name is None or len(cycle) == len(self.holds):
                break
            cycle.append({"session": "0" * 16, "actor": waiting["actor"], "owner": waiting["owner"], "waits_for": name})
            actor = self.holder(name)["actor"]
            if actor == hold["actor"]:
                return cycle
            waiting = next(
                (other for other in self.holds.values() if other["actor"] == actor and not (other["token"] or other["reason"])), None
            )
        return []

    def is_first_in_queue(self, hold_id, names):
        waiting = [id for id, hold in self.holds.items() if not hold["token"] and not hold["reason"] and set(hold["names"]) & set(names)]
        return waiting[0] == hold_id

    def end_hold(self, id, reason, note=""):
        hold = self.holds.setdefault(id, new_hold([], {}))
        if hold["reason"] is None:
            hold.update(reason=reason, note=note)
            self.changed.notify_all()
        return hold["reason"]

    def force_release(self, name, note):
        with self.changed:
            self.end_hold(next(id for id, hold in self.holds.items() if hold is self.holder(name)), "forced", note)

    def wait_until(self, condition):
        """Waits until `condition` returns true. Fails the test after 30 s."""
        with self.changed:
            if not self.changed.wait_for(condition, 30):
                raise AssertionError(f"timed out waiting for the condition; requests: {self.requests}")

    def request_bodies(self, path="/v1/hold"):
        return [body for _, request_path, body in self.requests if request_path == path]


def new_hold(names, body):
    actor = f"{body['client']}/{body['actor']}" if body.get("actor") else None
    return {"names": names, "token": 0, "reason": None, "owner": body.get("owner"), "actor": actor}


def reserved_port() -> int:
    """Returns a port that stays reserved until exit. Clients keep retrying a stopped node, and must not reach a new one on its port."""
    reservation = socket.socket()
    atexit.register(reservation.close)
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("", 0))
    return reservation.getsockname()[1]


class FakeNode:
    """A fake node on its own port.

    `mode` is `healthy`, `hang`, `disconnect`, `fail_releases`, or a (status, text) tuple to return for every hold and release request.
    """

    def __init__(self, cluster, tls=None, supports_websocket=True):
        self.cluster, self.mode = cluster, "healthy"
        self.supports_websocket = supports_websocket  # False simulates an older node.
        self.message_sizes = []  # The size of each WebSocket message.
        self.read = None  # If set, a function from the body of a read or watch request to its status and text.
        self.token = None  # If set, requests with any other access token are rejected.
        self.server = Server(("127.0.0.1", reserved_port()), Handler)
        self.server.node = self
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        self.port = self.server.server_address[1]
        self.address = f"127.0.0.1:{self.port}"
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()

    def stop(self):
        """Simulates a crash: closes the listener and all connections."""
        self.mode = "disconnect"
        self.server.shutdown()
        self.server.server_close()
        for connection in self.server.connections:
            try:
                connection.shutdown(2)
            except OSError:
                pass
            connection.close()
        with self.cluster.changed:
            self.cluster.changed.notify_all()


class Server(ThreadingHTTPServer):
    daemon_threads = True
    block_on_close = False
    request_queue_size = 128

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.connections = []

    def process_request(self, request, address):
        self.connections.append(request)
        super().process_request(request, address)

    def handle_error(self, request, address):
        pass  # The client disconnected.


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        response = self.handle_call(self.path, json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        if response:
            self.respond(*response)

    def do_GET(self):
        if not self.server.node.supports_websocket:
            return self.respond(404, "")
        accept = hashlib.sha1(self.headers["Sec-WebSocket-Key"].encode() + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest()
        self.send_response(101)
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(accept).decode())
        self.end_headers()
        self.close_connection, self.write_lock = True, threading.Lock()
        self.send_message("")
        while self.rfile.read(1) == b"\x81":
            size = self.rfile.read(1)[0] & 127
            if size >= 126:
                size = int.from_bytes(self.rfile.read(2 if size == 126 else 8), "big")
            mask = self.rfile.read(4)
            self.server.node.message_sizes.append(size)
            for request in json.loads(bytes(byte ^ mask[index % 4] for index, byte in enumerate(self.rfile.read(size)))):
                threading.Thread(target=self.handle_request, args=(request,), daemon=True).start()

    def handle_request(self, request):
        response = self.handle_call(f"/v1/{request['call']}", request["body"])
        if response:
            status, text = response
            with suppress(OSError):
                self.send_message(f'{{"n": {request["n"]}, "status": {status}, "body": {text if text[0] == "{" else json.dumps(text)}}}')

    def send_message(self, response):
        text = f'{{"leader": true, "responses": [{response}]}}'.encode()
        with self.write_lock:
            self.connection.sendall(b"\x81" + (bytes([len(text)]) if len(text) < 126 else b"\x7e" + len(text).to_bytes(2, "big")) + text)

    def handle_call(self, path, body):
        """Returns the status and the body, or None after closing the connection."""
        node, cluster = self.server.node, self.server.node.cluster
        if node.read and path in ("/v1/lock", "/v1/locks", "/v1/watch"):
            return node.read(body)
        with cluster.changed:
            if path == "/v1/lock":
                holder = cluster.holder(body["name"])
                return 200, json.dumps({"holders": [{"owner": holder["owner"]}] if holder else []})
            cluster.requests.append((node.port, path, body))
            cluster.changed.notify_all()
            if node.token and self.headers["Authorization"] != f"Bearer {node.token}":
                return 401, '{"reason": "TOKEN_UNKNOWN", "message": "the token is unknown"}'
            if isinstance(node.mode, tuple):
                return node.mode
            if node.mode == "hang":
                cluster.changed.wait_for(lambda: node.mode != "hang")
            if node.mode == "disconnect":
                with suppress(OSError):
                    self.connection.shutdown(socket.SHUT_RDWR)
                return None
            if node.mode == "fail_releases" and path == "/v1/release":
                return 503, '{"reason": "NO_LEADER", "message": "no majority"}'
            if path == "/v1/release":
                reason = cluster.end_hold(body["id"], "released")
                return 200, json.dumps({"released": True} if reason == "released" else {"released": False, "reason": reason})
            return 200, json.dumps(cluster.handle_hold(body))

    def respond(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_arguments):
        pass
