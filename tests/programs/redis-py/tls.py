"""redis-py over TLS, as in docs/reference/redis.md. LEASEHOLD_REDIS names the servers, LEASEHOLD_TLS_CA the certificate."""

import os
import uuid

import redis

for address in os.environ["LEASEHOLD_REDIS"].split(","):
    host, port = address.rsplit(":", 1)
    name = f"py-tls-{uuid.uuid4().hex[:12]}"
    client = redis.Redis(host, int(port), ssl=True, ssl_ca_certs=os.environ["LEASEHOLD_TLS_CA"])
    with client.lock(name, timeout=30):
        assert not client.lock(name, timeout=30).acquire(blocking=False)
    assert client.lock(name, timeout=30).acquire(blocking=False)
    try:
        # The certificates of this machine do not know the node.
        redis.Redis(host, int(port), ssl=True).ping()
    except redis.ConnectionError as error:
        assert "certificate verify failed" in str(error), error
    else:
        raise AssertionError("an unknown certificate was accepted")
    print(f"redis-py {redis.__version__} {address}: over TLS one holds and another does not")
