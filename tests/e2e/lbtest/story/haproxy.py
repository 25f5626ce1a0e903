# SPDX-License-Identifier: MIT
"""Composes a file of HAProxy, and its plan. Times are short, and keep clear of Plan.gate."""
from dataclasses import replace

from ..compared import PORT
from . import dialogues
from .plan import Client, Dialogue, Plan, cast

_ROLE = ["tcp-check connect", r"tcp-check send PING\r\n", "tcp-check expect string +PONG",
         r"tcp-check send info\ replication\r\n", "tcp-check expect string role:master",
         r"tcp-check send QUIT\r\n", "tcp-check expect string +OK"]
# The lines of a check, and the servers' part.
CHECKS = [
    ([], Dialogue()),
    ([], Dialogue()),
    (["option tcp-check"], Dialogue()),
    (["option httpchk"], dialogues.http()),
    (["option httpchk GET /health"], dialogues.http(302, ill_status=404)),
    (["option httpchk", "http-check expect status 200"], dialogues.http(ill_status=202)),
    (["option httpchk", "http-check send meth GET uri /up ver HTTP/1.1 hdr Host example.org",
      "http-check expect string ready"], dialogues.http(500, ill_status=200)),
    (["option httpchk GET /", "http-check expect ! rstatus ^5"], dialogues.http(404)),
    (["option httpchk GET /", "http-check disable-on-404"], dialogues.http(ill_status=404)),
    (["option tcp-check", *_ROLE],
     Dialogue(*((b"", b"+PONG\r\n", b"$11\r\nrole:" + role + b"\r\n", b"+OK\r\n")
                for role in (b"master", b"slave")))),
    (["option tcp-check", "tcp-check connect port 8081", "tcp-check send-binary 50494e47",
      "tcp-check expect binary 2b504f4e47"], dialogues.REDIS),
    (["option tcp-check", "tcp-check expect rstring ^220"], dialogues.SMTP),
    (["option redis-check"], dialogues.REDIS),
    (["option smtpchk HELO example.org"], dialogues.SMTP),
    (["option ldap-check"], dialogues.LDAP),
    (["option mysql-check"], dialogues.MYSQL),
    (["option mysql-check user probe post-41"], dialogues.MYSQL),
    (["option mysql-check user probe"], dialogues.MYSQL_DENIES),
    (["option pgsql-check user probe"], dialogues.pgsql()),
    (["option pgsql-check user probe"], dialogues.pgsql("28000")),
    (["option ssl-hello-chk"], Dialogue(tls_wants="name")),
    (["option ssl-hello-chk"], Dialogue(tls_wants="certificate")),
]


def _ms(seconds):
    return f"{round(seconds * 1000)}ms"


class Composer:
    def __init__(self, name, dice, pem):
        self.dice, self.pem, self.plan = dice, pem, Plan(name, ".cfg")
        self.globals, self.defaults, self.front, self.back = [], ["mode tcp"], [], []
        self.bind, self.others = f"bind :{PORT}", []  # further backends
        self.common, self.own = [], {}  # options of all servers, and of each
        self.is_default = True  # else a rule of the frontend selects the backend
        self.is_static = False  # weights cannot change

    def maybe(self, share):
        return self.dice.random() < share

    def pick(self, *choices):
        return self.dice.choice(choices)

    def setting(self, line, section=None):
        """A line that may stand in `defaults` as well."""
        own = self.back if section is None else section
        (self.defaults if self.maybe(0.5) else own).append(line)

    def servers(self):
        plan = self.plan
        regular, backups = self.pick((2, 0), (2, 0), (3, 0), (3, 0), (1, 1), (2, 1), (1, 2), (2, 2))
        plan.roles = cast(regular + backups)
        names = [role.name for role in plan.roles]
        self.own = {name: ["backup"] * (i >= regular) for i, name in enumerate(names)}
        plan.victims = names[:regular] if self.maybe(0.7 if backups else 0.1) \
            else [self.pick(*names[:regular])]
        if self.maybe(0.35):
            for options in self.own.values():
                options.append(f"weight {self.pick(1, 2, 3)}")
        if regular == 3 and self.maybe(0.2) and names[2] not in plan.victims:
            self.own[names[2]].append(self.pick("disabled", "weight 0"))
        if backups == 2 and self.maybe(0.5):
            self.setting("option allbackups")

    def balance(self):
        method = self.pick("", "roundrobin", "roundrobin", "static-rr", "leastconn", "leastconn",
                           "first", "source", "source", "hash src", "random")
        hashes = method in ("source", "hash src")
        if method:
            self.setting(f"balance {method}")
        if hashes and self.maybe(0.5):
            self.setting("hash-type consistent")
        self.is_static = hashes or method == "static-rr"
        # All clients of `dst` follow the first one, so its server must not depend on the order.
        is_pair = len(self.own) == 2 and "backup" in self.own["b"]
        sticks = self.maybe(0.3 if is_pair else 0.15)
        if sticks:
            self.back += ["stick-table type ip size 10k expire 30m",
                          f"stick on {self.pick('src', 'dst') if is_pair else 'src'}"]
        self.plan.affinity = sticks or hashes
        self.plan.by_chance = self.plan.affinity or method in ("leastconn", "random")

    def retries(self):
        plan = self.plan
        plan.connect = self.pick(0.4, 0.5, 0.6)
        self.setting(f"timeout connect {_ms(plan.connect)}")
        self.setting("timeout client 1m", self.front)
        self.setting("timeout server 1m")
        if self.maybe(0.6):
            self.setting(f"retries {self.pick(0, 1, 2, 3)}")
        if self.maybe(0.6):
            self.setting("option redispatch" + self.pick("", "", "", " 1", " 2", " -1"))
        for line in ("timeout tunnel 1h", "timeout server-fin 30s", "option tcpka",
                     "option abortonclose", self.pick("retry-on none", "retry-on conn-failure")):
            if self.maybe(0.07):
                self.setting(line)
        if self.maybe(0.05):
            self.back.append("no option redispatch")

    def checks(self):
        plan = self.plan
        lines, dialogue = self.pick(*CHECKS)
        inter, fall, rise = self.pick(0.4, 0.5, 0.6), self.pick(1, 2, 3, 3), self.pick(1, 2, 2, 4)
        fast = self.pick(inter, inter, 0.3)
        down = self.pick(inter, inter, inter, 0.8)
        answer = self.pick(0, 0, 0.5, 3)
        self.back += lines
        self.common += ["check", f"inter {_ms(inter)}"]
        self.common += [f"fall {fall}"] * (fall != 3) + [f"rise {rise}"] * (rise != 2)
        self.common += [f"fastinter {_ms(fast)}"] * (fast != inter)
        self.common += [f"downinter {_ms(down)}"] * (down != inter)
        if answer:
            self.setting(f"timeout check {_ms(answer)}")
        # An answer that only `timeout check` allows.
        if answer == 3 and len(dialogue.well) == 2 and dialogue.closes and self.maybe(0.4):
            dialogue = replace(dialogue, delay=inter + 0.2)
        if self.maybe(0.3) or dialogue.tls_wants:
            self.common.append("port 8081")
        if self.maybe(0.15):  # for a server that does not fail, so that the times hold
            spared = [name for name in self.own if name not in plan.victims]
            for name in spared[:1]:
                self.own[name].append(self.pick("inter 900ms", "rise 5 fall 4", "no-check"))
        for role in plan.roles:
            role.dialogue = dialogue
        plan.interval, plan.down_interval = inter + dialogue.delay, down + dialogue.delay
        plan.answer, plan.unnoticed = answer or inter, (fall - 1) * fast
        plan.notice = (fall + 1) * (2 * inter + answer)
        plan.recover = (rise + 1) * (down + inter + dialogue.delay) + answer
        self.consequences()

    def consequences(self):
        """What happens when a server goes down or comes up."""
        if self.maybe(0.3):
            self.common.append("on-marked-down shutdown-sessions")
        if self.maybe(0.15):
            self.common.append("on-marked-up shutdown-backup-sessions")
        if self.maybe(0.1) and not self.is_static:
            self.common.append("slowstart 1s")
            self.plan.ramp = 2.2

    def limits(self):
        if self.maybe(0.3):
            same = self.pick(0, 6, 8)
            for options in self.own.values():
                options.append(f"maxconn {same or self.pick(6, 8, 10)}")
            if self.maybe(0.7):
                self.setting(f"timeout queue {self.pick('500ms', '5s', '5s')}")
        # More than the clients that wait for a dead server, and less than half a burst.
        if self.maybe(0.25) and not self.plan.has_tls:
            self.plan.burst = 150
            # Else clients would fail in rounds, whose number depends on the machine's speed.
            self.back.append("timeout queue 8s")
            if self.maybe(0.15):
                self.bind += " maxconn 60"
            else:
                self.pick(self.globals, self.defaults, self.front).append("maxconn 60")

    def transport(self):
        plan = self.plan
        if self.maybe(0.25):
            self.common.append(self.pick("send-proxy", "send-proxy-v2"))
            if "check" in self.common and self.maybe(0.3):
                self.common.append("check-send-proxy")
        if self.maybe(0.1):
            self.bind += " accept-proxy"
            plan.client = replace(plan.client, header=True)
        if self.maybe(0.05) and plan.client.kind != "hello":
            if not any("port 8081" in line for line in self.common + self.back):
                self.common.append("ssl verify none")
                for role in plan.roles:
                    role.tls = True

    def route(self, condition, *visitors):
        """A backend with one server for the clients that fulfil <condition>."""
        role, = cast(1, len(self.plan.roles))
        self.plan.roles.append(role)
        self.plan.visitors += visitors
        self.front.append(f"use_backend to_{role.name} if {condition}" if condition
                          else f"default_backend to_{role.name}")
        self.others += [f"backend to_{role.name}", "    timeout connect 1s",
                        "    timeout server 1m", f"    server {role.name} {role.target}"
                        + self.pick("", "", " send-proxy")]

    def routes_by_name(self, kind, fetch):
        plan = self.plan
        plan.client = Client(kind, name="www.example.org")
        self.route(f"{{ {fetch} -i mail.example.org }}", Client(kind, name="MAIL.example.org"))
        self.front.append(f"use_backend pool if {{ {fetch} " + self.pick(
            "-i www.example.org }", "-m end .example.org }", "-m beg www. }"))
        self.is_default = False
        self.route(None, Client(kind, name="example.net"), Client(kind))

    def routes(self):
        plan = self.plan
        inspect = ["tcp-request inspect-delay 500ms",
                   "tcp-request content accept if { req.ssl_hello_type 1 }"]
        kind = self.pick("spare", "spare", *["none"] * 12, "hello", "hello", "tls", "names",
                         "source", "ssh", "alpn")
        if kind in ("tls", "names"):
            self.bind += f" ssl crt {self.pem}" + self.pick("", " alpn h2,http/1.1")
            plan.client = Client("tls")
            plan.visitors.append(Client())
        if kind == "names":
            self.routes_by_name("tls", "ssl_fc_sni")
            plan.visitors += [Client("tls", alpn=("http/1.1", "h2")), Client("tls", alpn=("imap",))]
        elif kind == "hello":
            self.front += inspect
            self.routes_by_name("hello", "req.ssl_sni")
            plan.visitors.append(Client())
        elif kind == "spare" and plan.interval and not any(self.own.values()):
            plan.victims = list(self.own)
            self.route("{ nbsrv(pool) lt 1 }")
        elif kind == "source":
            self.front.append("tcp-request connection reject if { src 10.82.251.0/24 }")
            self.route("{ src 10.82.250.0/24 }", Client(source="10.82.250.7"),
                       Client(source="10.82.251.7"))
        elif kind in ("ssh", "alpn"):
            self.front += inspect
            plan.client = Client("hello", name="example.org")
            if kind == "ssh":
                self.route("{ req.payload(0,7) -m bin 5353482d322e30 }",
                           Client(first_bytes=b"SSH-2.0-story\r\n"))
            else:
                self.route("{ req.ssl_alpn acme-tls/1 }", Client("hello", alpn=("acme-tls/1",)))

    def text(self):
        in_default_server = self.common and self.maybe(0.5)
        if in_default_server:
            self.setting("default-server " + " ".join(self.common))
        self.back += [" ".join(["server", role.name, role.target,
                                *([] if in_default_server else self.common), *self.own[role.name]])
                      for role in self.plan.roles if role.name in self.own]
        sections = {"global": self.globals} if self.globals else {}
        sections["defaults"] = self.defaults
        if self.is_default and self.maybe(0.5):
            sections["listen pool"] = [self.bind, *self.front, *self.back]
        else:
            sections["frontend front"] = [self.bind, *self.front,
                                          *["default_backend pool"] * self.is_default]
            sections["backend pool"] = self.back
        return "".join(head + "\n" + "".join(f"    {line}\n" for line in lines)
                       for head, lines in sections.items()) + "\n".join([*self.others, ""])


def compose(name, dice, pem):
    composer = Composer(name, dice, pem)
    plan = composer.plan
    composer.servers()
    composer.balance()
    composer.retries()
    if composer.maybe(0.85):
        composer.checks()
    else:
        plan.notice, plan.recover = 0.5, 0.3
    composer.routes()
    composer.transport()
    composer.limits()
    plan.visitors = [replace(client, header=plan.client.header) for client in plan.visitors]
    plan.text = composer.text()
    return plan
