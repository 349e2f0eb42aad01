"""Delays the packets between the nodes of a `NetCluster`. Not every kernel has netem."""

import select
import socket
import threading
import time
from collections import deque
from contextlib import ExitStack, contextmanager, suppress

_ALL_PROTOCOLS = 3
_SOL_PACKET, _PACKET_VNET_HDR = 263, 15


@contextmanager
def round_trips_of(cluster, round_trip_s):
    """The bridge forwards nothing meanwhile. A thread copies each packet to the other nodes instead."""
    with ExitStack() as stack:
        with cluster.outside():
            ports = [stack.enter_context(_tap(f"v{node.name[1:]}")) for node in cluster.nodes]
        stop = threading.Event()
        thread = threading.Thread(target=_forward, args=(ports, round_trip_s / 2, stop))
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop.set)
        names = [node.name for node in cluster.nodes]
        cluster.cut(names, names)
        stack.callback(cluster.remove_faults)
        yield


def _tap(interface):
    tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    tap.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)  # veth leaves checksums and segmentation undone
    tap.bind((interface, _ALL_PROTOCOLS))
    return tap


def _forward(ports, delay_s, stop):
    held = deque()
    while not stop.is_set():
        for source in select.select(ports, [], [], max(0, held[0][0] - time.monotonic()) if held else 0.1)[0]:
            packet, address = source.recvfrom(1 << 17)
            if address[2] != socket.PACKET_OUTGOING:
                held.append((time.monotonic() + delay_s, source, packet))
        while held and held[0][0] <= time.monotonic():
            _, source, packet = held.popleft()
            for port in ports:
                if port is not source:
                    with suppress(OSError):
                        port.send(packet)
