# SPDX-License-Identifier: MIT
"""What the story needs to know about a file. All times are in seconds, and are the original's."""
from dataclasses import dataclass, field

from ..compared import PORT

# The hosts of clients and servers own all addresses of these networks.
CLIENTS, SERVERS = "10.82.0.0/16", "10.83.0.0/16"


@dataclass(frozen=True)
class Dialogue:
    """A greeting, which may be empty, and then one answer to each message of a check."""
    well: tuple = (b"",)
    ill: tuple = None   # None: a server can fail this check only by not accepting it
    closes: bool = False  # after the last answer
    delay: float = 0    # before each answer
    tls_wants: str = ""  # "name" or "certificate": without it, the server ends a handshake


@dataclass
class Role:
    """A server."""
    name: str
    address: str
    ports: tuple  # the first one is for clients
    dialogue: Dialogue = Dialogue()
    tls: bool = False  # it greets only after a handshake
    in_log: str = None  # HAProxy's name for it, if that is not pool/<name>

    @property
    def target(self):
        return f"{self.address}:{self.ports[0]}"


@dataclass(frozen=True)
class Client:
    """How a client connects. `kind` is tcp, udp, tls, or hello: a ClientHello and no more TLS."""
    kind: str = "tcp"
    port: int = PORT
    name: str = None
    alpn: tuple = ()
    first_bytes: bytes = b""
    header: bool = False  # it begins with a PROXY header
    source: str = None
    certificate: bool = False
    one_way: bool = False  # its datagram gets no answer


@dataclass
class Plan:
    name: str
    suffix: str  # .cfg or .conf
    text: str = ""
    roles: list = field(default_factory=list)
    victims: list = field(default_factory=list)  # names of the servers that fail
    client: Client = Client()
    visitors: list = field(default_factory=list)  # other clients; each has only one right server
    relay: bool = False  # else the daemon has its default acceleration

    interval: float = 0  # of checks; 0: there are none
    down_interval: float = 0
    answer: float = 0    # how long a check waits for the right answer
    notice: float = 0    # by then the original has noticed a dead server, if it ever does
    recover: float = 0   # by then it has noticed a server's return
    ramp: float = 0      # after that, the server needs so long for its full share
    watch: float = 0.3   # how long to watch a server that is known to be dead
    unnoticed: float = 0  # checks take no server down for a shorter outage
    connect: float = 1   # the time limit of one attempt
    patience: float = 10  # a client gives up after that
    pace: float = 0.1    # between the clients of a stream
    gate: float = 1      # how long the servers keep the clients of a burst waiting
    keeps: bool = True   # idle timeouts let connections stay open through an act

    by_chance: bool = False  # shares depend on hashes, random numbers or races
    affinity: bool = False   # a client's address selects its server
    burst: int = 40

    @property
    def has_tls(self):
        """Many handshakes at once would stall the story."""
        return self.client.kind == "tls" or self.roles[0].tls

    @property
    def restart(self):
        """How long a restart takes. Checks do not notice it, unless they are very quick."""
        return min(0.7, self.unnoticed - 0.15) if self.unnoticed >= 0.4 else 0.7


def cast(count, first=0, **traits):
    """Servers a, b, c, .., beginning with the <first>."""
    return [Role(chr(ord("a") + i), f"10.83.0.{i + 1}", (8080, 8081), **traits)
            for i in range(first, first + count)]
