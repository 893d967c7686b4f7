"""A program for `leasehold chaos` whose copy N holds the lock api-N through the Nth API."""

import json
import os
import socket
import time
import urllib.request
import uuid

from leasehold_client import Locks

copy = int(os.environ["LEASEHOLD_COPY"])
name = f"api-{copy}"


def post(url: str, body: dict[str, object]) -> None:
    urllib.request.urlopen(url, json.dumps(body).encode()).read()


def redis(address: str, command: str) -> list[str]:
    host, port = address.split(":")
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(f"{command}\r\n".encode())
        return connection.recv(4096).decode().split("\r\n")


while True:
    if copy == 1:
        os.execvp("leasehold", ["leasehold", "lock", name, "--ttl", "2s", "--", "sleep", "0.5"])
    elif copy == 2:
        with Locks(ttl=2).lock(name):
            time.sleep(0.5)
    elif copy == 3:
        post(f"http://{os.environ['LEASEHOLD_HTTP'].split(',')[0]}/v1/hold", {"id": uuid.uuid4().hex, "lock": name, "ttl_ms": 1000})
    elif copy == 4:
        redis(os.environ["LEASEHOLD_REDIS_URL"].removeprefix("redis://"), f"SET {name} me NX PX 1000")
    elif copy == 5:
        master = redis(os.environ["LEASEHOLD_REDIS_SENTINELS"].split(",")[0], "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
        redis(f"{master[2]}:{master[4]}", f"SET {name} me NX PX 1000")
    else:
        request = {"resourceId": name, "lockOwner": "me", "expiryInSeconds": 1}
        post(f"{os.environ['DAPR_HTTP_ENDPOINT']}/v1.0-alpha1/lock/from-config", request)
    time.sleep(0.2)
