"""Runs Dapr's SDK against a node that requires TLS. The SDK's variables set the address, and those of gRPC and Python set the
trusted certificate: see docs/reference/http.md.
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
