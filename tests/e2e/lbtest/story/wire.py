# SPDX-License-Identifier: MIT
"""
One connection in the event loop, with TLS on demand. The streams of asyncio cost more, and cannot
begin TLS with bytes that have already been read.
"""
import asyncio
import contextlib
import ssl

QUESTION = b"which server?\n"
# A ClientHello of hello.py with this padding asks the same, and needs no handshake.
PADDING = 11
HELLO_MARK = b"\xfa\xfa\0" + bytes([PADDING]) + bytes(PADDING)


class Wire:
    def __init__(self, sock):
        self.sock, self.tls = sock, None
        self.incoming = self.outgoing = None
        sock.setblocking(False)

    def send(self, data):
        """All messages are small enough for the socket's buffer."""
        if self.tls:
            self.tls.write(data)
            self._flush()
        elif data:
            self.sock.send(data)

    async def receive(self):
        """The next bytes, or none at the end."""
        if not self.tls:
            return await self._read()
        try:
            return await self._drive(lambda: self.tls.read(16384))
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
            return b""

    async def start_tls(self, context, received=b"", **options):
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.incoming.write(received)
        self.tls = context.wrap_bio(self.incoming, self.outgoing, **options)
        await self._drive(self.tls.do_handshake)

    def _read(self):
        return asyncio.get_running_loop().sock_recv(self.sock, 16384)

    def _flush(self):
        if data := self.outgoing.read():
            self.sock.send(data)

    async def _drive(self, step):
        while True:
            try:
                with contextlib.suppress(ssl.SSLWantReadError):
                    return step()
            finally:
                self._flush()  # also the alert of a failed handshake
            if data := await self._read():
                self.incoming.write(data)
            else:
                self.incoming.write_eof()
