"""Nodes at distant sites. Each has a host, and this process forwards the IP packets between them after a delay."""

from __future__ import annotations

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
from collections.abc import Sequence
from pathlib import Path

from .cluster import Address, Node
from .hosts import add_host, address_of

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


class Network:
    """One tun device per node, and a thread that delays the packets between sites. The script must have called `isolate`.

    A node routes only the packets for its peers to that device, so this process reaches every node without delay or loss.
    """

    def __init__(self, sites: Sequence[Sequence[int]], jitter: float, loss: float) -> None:
        self.round_trip_s, self._jitter, self._loss = 0.0, jitter, loss
        # The pairs of nodes between which all packets are dropped.
        self.cut_links: set[frozenset[int]] = set()
        self._site_of = {node: index for index, site in enumerate(sites) for node in site}
        self._devices: dict[int, int] = {}
        self._enter = {node: add_host(f"node-{node}", address_of(node)) for node in self._site_of}
        for node, enter in self._enter.items():
            self._devices[node] = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(self._devices[node], TUNSETIFF, struct.pack("16sH", b"sites", IFF_TUN | IFF_NO_PI))
            subprocess.run(["ip", "link", "set", "sites", "netns", f"node-{node}", "up"], check=True)
            for peer in self._enter.keys() - {node}:
                subprocess.run([*enter, "ip", "route", "add", address_of(peer), "dev", "sites", "src", address_of(node)], check=True)
        threading.Thread(target=self._forward, daemon=True).start()

    def create_nodes(self, directory: Path) -> list[Node]:
        nodes = []
        for number in sorted(self._site_of):
            grpc, peer, http = (Address(address_of(number), port) for port in (7400, 7401, 7402))
            nodes.append(Node(number, directory, grpc, peer, http, enter_network=self._enter[number]))
        return nodes

    def _delay_s(self, source: int, target: int) -> float | None:
        """Returns None if the packet is dropped."""
        if target not in self._devices or frozenset((source, target)) in self.cut_links:
            return None
        if self._site_of[source] == self._site_of[target]:
            return 0
        if random.random() < self._loss:
            return None
        return self.round_trip_s / 2 * random.uniform(1 - self._jitter, 1 + self._jitter)

    def _forward(self) -> None:
        hosts = {device: host for host, device in self._devices.items()}
        in_flight: list[tuple[float, int, int, bytes]] = []
        last_due: dict[tuple[int, int], float] = {}
        sequence = itertools.count()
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
