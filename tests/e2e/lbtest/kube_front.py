# SPDX-License-Identifier: MIT
"""A TLS proxy before the Kubernetes API server, which records requests and injects faults."""
import contextlib
import http.client
import http.server
import json
import socket
import socketserver
import ssl
import threading
import time
import urllib.parse

from .kube_api import HOST, PORT
from .net import BACKEND
from .process import wait_until


def failure(code, reason):
    """The object by which the API reports an error."""
    return {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": reason, "reason": reason, "code": code}


def _shut(sock):
    """Wakes the thread that uses a socket. SSLSocket's own method would take its TLS state away."""
    with contextlib.suppress(OSError):
        socket.socket.shutdown(sock, socket.SHUT_RDWR)


class Request:
    """<verb> is `list`, `watch`, or the HTTP method of a change."""

    def __init__(self, handler):
        self.time = time.monotonic()
        self.path, _, query = handler.path.partition("?")
        self.query = dict(urllib.parse.parse_qsl(query))
        self.token = handler.headers.get("Authorization", "").removeprefix("Bearer ")
        self.body = handler.rfile.read(int(handler.headers.get("Content-Length", 0)))
        words = self.path.partition("/v1/")[2].split("/")
        self.resource = words[2 if words[0] == "namespaces" else 0]
        self.verb = handler.command
        if self.verb == "GET":
            self.verb = "watch" if "watch" in self.query else "list"
        self.status = None
        # The other members are for watches.
        self.events = []
        self.silent = False  # it passes on neither events nor its end
        self.last_bytes = b""
        self.upstream = None

    def end(self, last_bytes=b""):
        """Ends a watch in good order."""
        self.last_bytes = last_bytes
        _shut(self.upstream)


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        self.api = http.client.HTTPSConnection(HOST, PORT, context=self.server.api.tls)
        with contextlib.closing(self.api), contextlib.suppress(OSError, http.client.HTTPException):
            if not self.server.is_away:
                super().handle()

    def log_message(self, *_):
        pass

    def _forward(self):
        front, request = self.server, Request(self)
        front.requests.append(request)
        if made_up := front.intercept(request):
            self._answer(request, *made_up)
            return
        if not self.api.sock:
            self.api.connect()
            front.sockets.append(self.api.sock)
        request.upstream = self.api.sock
        self.api.request(self.command, f"{request.path}?{urllib.parse.urlencode(request.query)}",
                         request.body, {name: value for name, value in self.headers.items()
                                        if name in ("Authorization", "Content-Type", "Accept")})
        answer = self.api.getresponse()
        if request.verb == "watch" and answer.status == 200:
            self._stream(request, answer)
        else:
            self._answer(request, answer.status, front.rewritten(answer.read()))

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _forward

    def _begin(self, request, status, headers):
        request.status = status
        self.send_response(status)
        for header in {"Content-Type": "application/json", **headers}.items():
            self.send_header(*header)
        self.end_headers()

    def _answer(self, request, status, body, headers=None):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self._begin(request, status, {"Content-Length": len(body), **(headers or {})})
        self.wfile.write(body)

    def _chunks(self, data):
        """Sends two chunks, because a client may not rely on one chunk for each event."""
        for part in filter(None, (data[:40], data[40:])):
            self.wfile.write(b"%x\r\n%s\r\n" % (len(part), part))

    def _stream(self, request, answer):
        self._begin(request, 200, {"Transfer-Encoding": "chunked"})
        with contextlib.suppress(OSError, http.client.HTTPException):
            for line in answer:
                if line.endswith(b"\n") and not request.silent:
                    request.events.append(json.loads(line))
                    self._chunks(self.server.rewritten(line))
        self.api.close()
        if request.last_bytes or not request.silent:
            self._chunks(request.last_bytes)
            self.wfile.write(b"0\r\n\r\n")


class Front(socketserver.ThreadingTCPServer):
    """
    <intercept> sees each Request first. It may change the query, wait, or return an answer of its
    own: (status, body) or (status, body, headers). <replace> maps bytes in the server's answers to
    others, for objects that the server would refuse.
    """
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, api, pair=None):
        self.api = api
        self.requests, self.sockets, self.replace, self.is_away = [], [], {}, False
        self.intercept = lambda request: None
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain((pair or api.pair).cert, (pair or api.pair).key)
        api.net.call(BACKEND, self._listen)
        self.url = "https://%s:%d" % self.server_address

    def _listen(self):
        """Threads inherit the network namespace of the thread that starts them."""
        super().__init__((HOST, 0), _Handler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def get_request(self):
        sock, peer = super().get_request()
        sock = self.tls.wrap_socket(sock, server_side=True, do_handshake_on_connect=False)
        self.sockets.append(sock)
        return sock, peer

    def rewritten(self, data):
        for old, new in list(self.replace.items()):
            data = data.replace(old, new)
        return data

    def seen(self, verb, resource):
        return [r for r in self.requests if (r.verb, r.resource) == (verb, resource)]

    def watch(self, resource):
        """Waits until the newest watch has begun, and returns it."""
        return wait_until(lambda: [r for r in self.seen("watch", resource)[-1:] if r.status == 200],
                          60, f"lb-kube watches {resource}")[0]

    @contextlib.contextmanager
    def away(self):
        """Cuts all connections, and closes new ones at once."""
        self.is_away = True
        for sock in self.sockets:
            _shut(sock)
        yield
        self.is_away = False

    def close(self):
        self.shutdown()
        with self.away():
            self.server_close()
