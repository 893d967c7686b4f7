"""Looks up a lock in the native API with the `leasehold` command. Unavailable with a real Redis."""

import json
import os
import subprocess

BINARY = os.environ.get("LEASEHOLD_BIN")
PASSWORD = os.environ.get("LEASEHOLD_REDIS_PASSWORD")
# The master that clients ask for, if they use the servers as Sentinels.
MASTER = os.environ.get("LEASEHOLD_REDIS_MASTER")
ANSWER_S_MAX = 20


def holder(name):
    """The holder of a lock as {"owner", "token", "metadata"}; None when nobody holds it, or nobody can say."""
    if not BINARY:
        return None
    # The endpoints and the namespace are in the environment.
    answer = subprocess.run(
        [BINARY, "get", name, "-o", "json"], capture_output=True, text=True, timeout=ANSWER_S_MAX
    )
    if answer.returncode != 0:
        return None
    holders = json.loads(answer.stdout)["holders"]
    if not holders:
        return None
    return {part: holders[0].get(part) for part in ("owner", "token", "metadata")}


def addresses():
    """Where the servers are: (host, port)."""
    return [
        (host, int(port))
        for host, port in (address.rsplit(":", 1) for address in os.environ["LEASEHOLD_REDIS"].split(","))
    ]
