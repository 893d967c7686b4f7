"""Dapr's SDK beside a node that takes only TLS. The variables of the SDK say where the node is, those of gRPC and Python which
certificate to trust: see docs/reference/http.md.
"""

import os
import uuid
import warnings

from dapr.clients import DaprClient
from dapr.clients.grpc._response import UnlockResponseStatus as Status

# The lock API has been an alpha for years.
warnings.filterwarnings("ignore", message=".*Alpha.*")
STORE, NAME = os.environ["LEASEHOLD_DAPR_STORE"], f"dapr-tls-{uuid.uuid4().hex[:12]}"

with DaprClient() as client:
    assert client.try_lock(STORE, NAME, "me", 30).success
    assert not client.try_lock(STORE, NAME, "you", 30).success
    assert client.unlock(STORE, NAME, "me").status == Status.success
print("dapr: over TLS one holds and another does not")
