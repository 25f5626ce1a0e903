# SPDX-License-Identifier: MIT
"""Servers at the addresses of pods, which tell what they see of a client, and their clients."""
import collections
import contextlib
import json
import selectors
import socket
import threading

from .kube_net import CLIENTS, PODS, family_of
from .net import BACKEND, CLIENT
from .process import PATIENCE

NODE_PORT, HEALTH_PORT = 30080, 30081
PORTS = (8000, 8001, NODE_PORT, HEALTH_PORT)
_QUESTION = b"which pod?"
_FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}

# <header> has the bytes that came before the question.
Answer = collections.namedtuple("Answer", "pod address port peer header")


class Pods:
    """
    All of PODS serve TCP and UDP at PORTS. They note HTTP requests in <checks>, and answer them
    with 200 unless the pod is in <sick>.
    """

    def __init__(self, net):
        self.sick, self.checks, self.running = set(), [], True
        self.selector = selectors.DefaultSelector()
        net.call(BACKEND, self._listen)
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _listen(self):
        for pod, addresses in PODS.items():
            for family, address in addresses.items():
                for port in PORTS:
                    tcp = socket.create_server((address, port), family=_FAMILIES[family])
                    self._watch(tcp, self._accept, pod)
                    udp = socket.socket(_FAMILIES[family], socket.SOCK_DGRAM)
                    udp.bind((address, port))
                    self._watch(udp, self._datagram, pod)

    def _watch(self, sock, *call):
        sock.setblocking(False)
        self.selector.register(sock, selectors.EVENT_READ, call)

    def _run(self):
        while self.running:
            for key, _ in self.selector.select(0.2):
                with contextlib.suppress(OSError):
                    key.data[0](key.fileobj, *key.data[1:])

    @staticmethod
    def _answer(sock, pod, peer, data):
        header = data.removesuffix(_QUESTION).hex()
        return json.dumps([pod, *sock.getsockname()[:2], peer[0], header]).encode()

    def _accept(self, sock, pod):
        self._watch(sock.accept()[0], self._read, pod, bytearray())

    def _datagram(self, sock, pod):
        data, peer = sock.recvfrom(2000)
        sock.sendto(self._answer(sock, pod, peer, data), peer)

    def _read(self, sock, pod, data):
        more = sock.recv(2000)
        data += more
        if not more:
            self.selector.unregister(sock)
            sock.close()
        elif data.endswith(_QUESTION):
            sock.send(self._answer(sock, pod, sock.getpeername(), data))
            data.clear()
        elif data.endswith(b"\r\n\r\n"):
            self.checks.append((pod, sock.getsockname()[1], bytes(data)))
            status = 503 if pod in self.sick else 200
            sock.send(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)

    def close(self):
        self.running = False
        self.thread.join()
        for key in self.selector.get_map().values():
            key.fileobj.close()
        self.selector.close()


def connect(net, address, port=80, protocol="TCP", client=0, seconds=20):
    """A connected socket of CLIENTS[client]."""
    family = family_of(address)
    kind = socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM
    with contextlib.ExitStack() as unless_connected:
        sock = net.call(CLIENT, socket.socket, _FAMILIES[family], kind)
        unless_connected.enter_context(sock)
        sock.settimeout(seconds * PATIENCE)
        sock.bind((CLIENTS[client][family], 0))
        sock.connect((address, port))
        unless_connected.pop_all()
    return sock


def ask(sock):
    """Returns the pod's Answer. Raises OSError if there is none."""
    sock.send(_QUESTION)
    text = sock.recv(2000)
    if not text:
        raise ConnectionAbortedError("closed without an answer")
    *seen, header = json.loads(text)
    return Answer(*seen, bytes.fromhex(header))
