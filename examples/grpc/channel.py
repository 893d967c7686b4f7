"""One channel to all nodes, with the settings of docs/grpc.md."""

import os
from pathlib import Path

import grpc
from leasehold.v1 import mutex_pb2_grpc

NODES = os.environ.get("LEASEHOLD_ENDPOINTS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
OPTIONS = {
    "grpc.service_config": Path(__file__).with_name("service_config.json").read_text(),
    "grpc.default_authority": "localhost",  # required; with TLS, a name in the nodes' certificates
    "grpc.keepalive_time_ms": 2000,
    "grpc.keepalive_timeout_ms": 2000,
    "grpc.http2.ping_timeout_ms": 2000,
    "grpc.http2.max_pings_without_data": 0,
    "grpc.max_reconnect_backoff_ms": 1000,
}
CHANNEL = grpc.insecure_channel(f"ipv4:{NODES}", list(OPTIONS.items()))
STUB = mutex_pb2_grpc.MutexServiceStub(CHANNEL)
