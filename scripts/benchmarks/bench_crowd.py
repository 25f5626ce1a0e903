# SPDX-License-Identifier: MIT
"""
Counts how many connections one client may have open at once.

    bench_crowd.py ADDR PORT COUNT

opens COUNT connections, one after the other, sends an HTTP request on each and keeps it open. It
prints how many of them got an answer.
"""

import contextlib
import socket
import sys

REQUEST = b"GET / HTTP/1.1\r\nHost: bench\r\n\r\n"


def answered(stack: contextlib.ExitStack, target: tuple[str, int]) -> bool:
    """Opens a connection that ends with <stack>. Returns False if it is refused or closed."""
    try:
        flow = stack.enter_context(socket.create_connection(target, 10))
        flow.sendall(REQUEST)
        return flow.recv(4096).startswith(b"HTTP/1.1 200")
    except ConnectionError:
        return False


def main() -> None:
    target, count = (sys.argv[1], int(sys.argv[2])), int(sys.argv[3])
    with contextlib.ExitStack() as stack:
        print(sum(answered(stack, target) for _ in range(count)))


if __name__ == "__main__":
    main()
