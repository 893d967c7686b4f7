"""Nodes at distant sites. Each has a network namespace, and this process forwards the IP packets between them after a delay."""

from __future__ import annotations

import ctypes
import fcntl
import heapq
import itertools
import os
import random
import select
import struct
import subprocess
import threading
import time
from pathlib import Path
from typing import Sequence

from .cluster import Address, Node

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
CLONE_NEWNET = 0x40000000
# The host number of this process, which reaches every node without delay or loss.
SELF = 100


def _address(host: int) -> str:
    return f"10.77.0.{host}"


def _namespace(node: int) -> str:
    return f"leasehold-site-{os.getpid()}-{node}"


class Network:
    """One tun device per node, and a thread that delays the packets between sites."""

    def __init__(self, sites: Sequence[Sequence[int]], jitter: float, loss: float) -> None:
        self.round_trip_s, self._jitter, self._loss = 0.0, jitter, loss
        # The pairs of nodes between which all packets are dropped.
        self.cut_links: set[frozenset[int]] = set()
        self._site_of = {node: index for index, site in enumerate(sites) for node in site}
        self._devices: dict[int, int] = {}

    def start(self) -> None:
        """Also moves the calling thread, and those that it starts later, to a new namespace that reaches only the nodes."""
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "cannot create a network namespace")
        for host in (SELF, *self._site_of):
            name, device, ip = f"host-{host}", os.open("/dev/net/tun", os.O_RDWR), ["ip"]
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", name.encode(), IFF_TUN | IFF_NO_PI))
            self._devices[host] = device
            if host != SELF:
                subprocess.run(["ip", "netns", "add", _namespace(host)], check=True)
                subprocess.run(["ip", "link", "set", name, "netns", _namespace(host)], check=True)
                ip += ["-n", _namespace(host)]
            for command in ("link set lo up", f"addr add {_address(host)}/24 dev {name}", f"link set {name} up"):
                subprocess.run([*ip, *command.split()], check=True)
        threading.Thread(target=self._forward, daemon=True).start()

    def stop(self) -> None:
        for node in self._devices.keys() - {SELF}:
            subprocess.run(["ip", "netns", "delete", _namespace(node)], check=False)

    def create_nodes(self, directory: Path) -> list[Node]:
        nodes = []
        for number in sorted(self._site_of):
            grpc, peer, http = (Address(_address(number), port) for port in (7400, 7401, 7402))
            nodes.append(Node(number, directory, grpc, peer, http, enter_network=["ip", "netns", "exec", _namespace(number)]))
        return nodes

    def _delay_s(self, source: int, target: int) -> float | None:
        """Returns None if the packet is dropped."""
        if target not in self._devices or frozenset((source, target)) in self.cut_links:
            return None
        if SELF in (source, target) or self._site_of[source] == self._site_of[target]:
            return 0
        if random.random() < self._loss:
            return None
        return self.round_trip_s / 2 * random.uniform(1 - self._jitter, 1 + self._jitter)

    def _forward(self) -> None:
        hosts = {device: host for host, device in self._devices.items()}
        in_flight: list[tuple[float, int, int, bytes]] = []
        last_due: dict[tuple[int, int], float] = {}
        sequence = itertools.count()
        try:
            while True:
                timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
                for device in select.select(list(hosts), [], [], timeout)[0]:
                    packet = os.read(device, 65536)
                    link = hosts[device], packet[19]
                    if packet[0] >> 4 == 4 and (delay := self._delay_s(*link)) is not None:
                        # Jitter does not reorder the packets of one link.
                        due = last_due[link] = max(time.monotonic() + delay, last_due.get(link, 0))
                        heapq.heappush(in_flight, (due, next(sequence), link[1], packet))
                while in_flight and in_flight[0][0] <= time.monotonic():
                    _, _, target, packet = heapq.heappop(in_flight)
                    os.write(self._devices[target], packet)
        except OSError:
            return  # The namespaces were deleted.
