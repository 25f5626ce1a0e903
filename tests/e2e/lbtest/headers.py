# SPDX-License-Identifier: MIT
"""PROXY headers, written from the specification."""
import ipaddress
import struct

SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"


def v1(source: str, destination: str, sport: int, dport: int) -> bytes:
    name = "TCP6" if ":" in source else "TCP4"
    return f"PROXY {name} {source} {destination} {sport} {dport}\r\n".encode()


def v2(source: str, destination: str, sport: int, dport: int, tlvs: bytes = b"",
       command: int = 0x21) -> bytes:
    ends = b"".join(ipaddress.ip_address(a).packed for a in (source, destination))
    body = ends + struct.pack("!HH", sport, dport) + tlvs
    return SIGNATURE + struct.pack("!BBH", command, 0x21 if ":" in source else 0x11,
                                   len(body)) + body


HEADERS = {"v1": v1, "v2": v2}
