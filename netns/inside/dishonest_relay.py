"""Runs on a relay, and offers the receiver packets that the sender never sent.

Arguments: the sender's and the receiver's overlay addresses, the receiver's address in the relay
range, and the size of a WireGuard message that the sender is about to send.

Prints "ready", and waits for that message. Then sends, from MARKED_PORTS, a copy of the message and
copies with another counter or content. Also sends a datagram with the sender's source address, and
finally one with the relay's own source address.
"""

from __future__ import annotations

import socket
import sys

PORT = 7777
MARKED_PORTS = (7778, 7779, 7780)  # wireguard-go would merge datagrams from one port.
WIREGUARD_PORT = 51820
HEADERS = 28  # IPv4 and UDP.
COUNTER_BYTE = 10  # A change here makes the message look newer than all earlier ones.
ETH_P_ALL = 3
ETH_P_IP = 0x0800
IPV6_FREEBIND = 78


def carried(size: int) -> bytes:
    """Return the first relayed WireGuard message of this size."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as tap:
        tap.bind(("keel0", ETH_P_ALL))  # The relay rule takes the packets before IP sees them.
        print("ready", flush=True)
        while True:
            packet, (_, protocol, *_) = tap.recvfrom(2048)
            if protocol == ETH_P_IP and len(packet) == HEADERS + size:
                return packet[HEADERS:]


def flipped(message: bytes, place: int) -> bytes:
    changed = bytearray(message)
    changed[place] ^= 1
    return bytes(changed)


def main(sender: str, receiver: str, receiver_ipv4: str, size: str) -> None:
    message = carried(int(size))
    newer = flipped(message, COUNTER_BYTE)
    for port, forgery in zip(MARKED_PORTS, (message, newer, flipped(message, 100)), strict=True):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as outer:
            outer.bind(("", port))
            outer.sendto(forgery, (receiver_ipv4, WIREGUARD_PORT))
    for source in (sender, "::"):
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as inner:
            inner.setsockopt(socket.IPPROTO_IPV6, IPV6_FREEBIND, 1)
            inner.bind((source, 0))
            inner.sendto(b"from the relay", (receiver, PORT))


if __name__ == "__main__":
    main(*sys.argv[1:])
