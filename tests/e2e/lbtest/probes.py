# SPDX-License-Identifier: MIT
"""Asks a health port of the load balancer, as another balancer in front of it does."""
import socket

from .net import CLIENT, LB_ADDR


def ask(net, port, request, family=4):
    """Everything that comes back, up to the end of the connection."""
    with net.call(CLIENT, socket.create_connection, (LB_ADDR[family], port), 10) as s:
        s.sendall(request)
        with s.makefile("rb") as answer:
            return answer.read()


def status(net, port, path, method="GET", version="1.0", *, family=4):
    headers = "Host: lb\r\nConnection: close\r\n" if version == "1.1" else ""
    request = f"{method} {path} HTTP/{version}\r\n{headers}\r\n"
    return int(ask(net, port, request.encode(), family).split()[1])
