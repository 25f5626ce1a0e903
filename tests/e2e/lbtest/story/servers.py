# SPDX-License-Identifier: MIT
"""
A server of the story. It tells clients its name and what their PROXY header has said, and takes all
other connections for checks.
"""
import asyncio
import contextlib
import ctypes
import functools
import socket
import ssl
import struct

from .wire import HELLO_MARK, QUESTION, Wire

_SO_ATTACH_FILTER, _SO_DETACH_FILTER = 26, 27
_DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))  # ret #0
_PROXY_V2 = b"\r\n\r\n\0\r\nQUIT\n"


@functools.cache
def _tls_context(pem, wants):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    context.num_tickets = 0
    if wants == "name":
        context.sni_callback = \
            lambda _, name, __: None if name else ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
    if wants == "certificate":
        context.verify_mode, context.maximum_version = ssl.CERT_REQUIRED, ssl.TLSVersion.TLSv1_2
    return context


def _split_header(data):
    """The version of the PROXY header or "", the client's address in it, and the rest."""
    if data.startswith(b"PROXY "):
        line, _, rest = data.partition(b"\r\n")
        return "v1", "".join(line.decode().split()[2:3]), rest
    if data.startswith(_PROXY_V2):
        end = 16 + int.from_bytes(data[14:16], "big")
        address = {1: data[16:20], 2: data[28:32]}.get(data[13] >> 4, bytes(4))
        return "v2", socket.inet_ntoa(address), data[end:]
    return "", "", data


class Server:
    def __init__(self, role, new_socket, pem, udp):
        self.role, self.new_socket, self.pem, self.udp = role, new_socket, pem, udp
        self.sockets, self.tasks = [], set()
        self.is_ill = self.is_silent = False
        self.gate, self.waiting = asyncio.Event(), 0  # clients get answers while the gate is open
        self.expected = {}  # {datagram: a future that takes the place of an answer}
        self.checks = set()  # how they have arrived
        self.gate.set()
        self.recover()

    def refuse(self):
        """Closes the ports. Open connections continue."""
        for sock in self.sockets:
            asyncio.get_running_loop().remove_reader(sock)
            sock.close()
        self.sockets = []

    def die(self):
        """New clients get no packet back, as from a host without power."""
        self.is_silent = True
        for sock in self.sockets:
            sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER,
                            struct.pack("HP", 1, ctypes.addressof(_DROP_ALL)))

    def fall_ill(self):
        """Checks fail, but clients are still served."""
        self.is_ill = True

    def recover(self):
        if self.is_silent:
            for sock in self.sockets:
                sock.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
        self.is_ill = self.is_silent = False
        self.sockets = self.sockets or [self._listen(port) for port in self.role.ports]

    def _listen(self, port):
        sock = self.new_socket(socket.SOCK_DGRAM if self.udp else socket.SOCK_STREAM)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((self.role.address, port))
        if not self.udp:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.listen(1024)
        asyncio.get_running_loop().add_reader(
            sock, self._answer_datagram if self.udp else self._accept, sock)
        return sock

    def _answer_datagram(self, sock):
        with contextlib.suppress(OSError):
            data, peer = sock.recvfrom(2000)
            header, source, data = _split_header(data)
            if data not in self.expected:
                sock.sendto(self._answer(header, source), peer)
            elif not self.expected[data].done():
                self.expected[data].set_result(self._answer(header, source))

    def _answer(self, header, source):
        return f"<<{self.role.name}|{header}|{source}>>".encode()

    def _accept(self, sock):
        with contextlib.suppress(OSError):
            task = asyncio.create_task(self._serve(Wire(sock.accept()[0])))
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)

    async def _serve(self, wire):
        dialogue = self.role.dialogue
        greeting, *answers = dialogue.ill if self.is_ill and dialogue.ill else dialogue.well
        with wire.sock, contextlib.suppress(OSError):
            if not self.role.tls:
                wire.send(greeting)
            header, source, data = _split_header(await wire.receive())
            if header and not data:
                data = await wire.receive()
            if data.startswith(b"\x16\x03") and HELLO_MARK not in data:
                await wire.start_tls(_tls_context(self.pem, dialogue.tls_wants), data,
                                     server_side=True)
                if self.role.tls:
                    wire.send(greeting)
                data = await wire.receive()
            if QUESTION in data or HELLO_MARK in data:
                await self._serve_client(wire, header + ("+tls" if wire.tls else ""), source)
            elif data:
                self.checks.add(f"port {wire.sock.getsockname()[1]}" + " with a header" * bool(
                    header) + " with TLS" * bool(wire.tls))
                await self._serve_check(wire, answers)

    async def _serve_client(self, wire, transport, source):
        self.waiting += 1
        await self.gate.wait()
        self.waiting -= 1
        wire.send(self._answer(transport, source))
        while data := await wire.receive():
            wire.send(data)

    async def _serve_check(self, wire, answers):
        for number, answer in enumerate(answers):
            if number and not await wire.receive():
                return
            await asyncio.sleep(self.role.dialogue.delay)
            wire.send(answer)
        if self.role.dialogue.closes:
            wire.sock.shutdown(socket.SHUT_WR)
        while await wire.receive():
            pass
