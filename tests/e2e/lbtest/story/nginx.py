# SPDX-License-Identifier: MIT
"""Composes a file of nginx, and its plan."""
from dataclasses import replace

from ..compared import PORT
from .plan import Client, Plan, cast


class Composer:
    def __init__(self, name, dice, pem):
        self.dice, self.pem, self.plan = dice, pem, Plan(name, ".conf")
        self.stream, self.upstream, self.server = [], [], []
        self.listen, self.target = f"listen {PORT}", "pool"
        self.is_udp = self.maybe(0.2)

    def maybe(self, share):
        return self.dice.random() < share

    def pick(self, *choices):
        return self.dice.choice(choices)

    def setting(self, line):
        """A directive that `server` may inherit."""
        (self.stream if self.maybe(0.3) else self.server).append(line + ";")

    def servers(self):
        plan = self.plan
        method = self.pick("", "", "", "", "least_conn", "least_conn", "hash $remote_addr",
                           "hash $binary_remote_addr consistent", "random", "random two least_conn")
        plan.affinity, plan.by_chance = method.startswith("hash"), bool(method)
        self.upstream += [method + ";"] * bool(method) + ["zone pool 64k;"] * self.maybe(0.3)
        regular = self.pick(2, 2, 3)
        backups = self.pick(0, 1, 1, 2) if method in ("", "least_conn") else 0
        regular -= bool(backups) and self.maybe(0.5)
        plan.roles = cast(regular + backups)
        names = [role.name for role in plan.roles]
        plan.victims = names[:regular] if self.maybe(0.7 if backups else 0.1) \
            else [self.pick(*names[:regular])]
        fails, pause = self.pick(1, 1, 1, 2, 3, 0), self.pick(1, 1, 2)
        weighted, limit = self.maybe(0.35), not self.is_udp and self.pick(0, 0, 0, 0, 6, 10)
        for i, role in enumerate(plan.roles):
            options = [f"max_fails={fails}"] * (fails != 1) + [f"fail_timeout={pause}s"]
            options += [f"weight={self.pick(1, 2, 3)}"] * weighted
            options += [f"max_conns={limit}"] * bool(limit) + ["backup"] * (i >= regular)
            options += ["down"] * (i == 2 and role.name not in plan.victims and self.maybe(0.15))
            self.upstream.append(f"server {role.target} {' '.join(options)};")
        # nginx counts whole seconds, and waits until more than `fail_timeout` has passed.
        plan.recover = pause + 1.5
        plan.watch = pause + 2

    def retries(self):
        plan = self.plan
        plan.connect = self.pick(0.4, 0.6, 1.5)
        self.setting(f"proxy_connect_timeout {round(plan.connect * 1000)}ms")
        plan.watch += plan.connect
        plan.notice = plan.connect * len(plan.victims) + 0.5
        if self.maybe(0.1):
            self.setting("proxy_next_upstream off")
        if self.maybe(0.25):
            self.setting(f"proxy_next_upstream_tries {self.pick(1, 2, 3)}")
        if self.maybe(0.15):
            self.setting(f"proxy_next_upstream_timeout {self.pick('200ms', '10s')}")

    def udp(self):
        self.listen += " udp" + self.pick("", " reuseport")
        self.plan.client, self.plan.keeps = Client("udp"), False
        self.plan.patience, self.plan.notice = 0.8, 1.5
        self.setting(f"proxy_timeout {self.pick('1s', '1s', '20s')}")
        if self.maybe(0.7):
            self.setting("proxy_responses 1")
        elif self.maybe(0.6):
            self.setting("proxy_responses 0")
            self.plan.client = Client("udp", one_way=True)
        else:
            # nginx counts a refusal, and then a probe's success, only when the session times out.
            self.plan.recover += 2
        if self.maybe(0.2):
            self.setting("proxy_requests 1")

    def routes(self, kind):
        plan = self.plan
        mail, other = cast(2, len(plan.roles))
        plan.roles += mail, other
        self.target = "$route"
        if kind == "alpn":
            plan.client = Client("hello", alpn=("h2",))
            plan.visitors += Client("hello", alpn=("imap", "h2")), Client("hello")
            variable, entries = "ssl_preread_alpn_protocols", [r"~\bimap\b mail", r"~\bh2\b pool"]
        else:
            plan.client = Client(kind, name="www.example.org")
            plan.visitors += [Client(kind, name=name)
                              for name in ("mail.example.org", "example.net", None)]
            variable = "ssl_server_name" if kind == "tls" else "ssl_preread_server_name"
            entries = self.pick(["mail.example.org mail", "www.example.org pool"],
                                ["hostnames", ".example.org pool", "mail.example.org mail"])
        if kind != "tls":
            self.server.append("ssl_preread on;")
            plan.visitors.append(Client())
        self.stream += [f"map ${variable} $route {{ {'; '.join(entries)}; default other; }}",
                        f"upstream mail {{ server {mail.target}; }}",
                        f"upstream other {{ server {other.target}; }}"]

    def tcp(self):
        plan = self.plan
        kind = self.pick("geo", *["none"] * 11, "hello", "hello", "alpn", "ends", "tls", "deny")
        if kind in ("ends", "tls"):
            self.listen += " ssl"
            self.server += [f"ssl_certificate {self.pem};", f"ssl_certificate_key {self.pem};"]
            plan.client = Client("tls")
        if kind in ("hello", "alpn", "tls"):
            self.routes(kind)
        if kind == "geo":
            near, = cast(1, len(plan.roles))
            plan.roles.append(near)
            plan.visitors.append(Client(source="10.82.250.7"))
            self.target = "$route"
            self.stream += ["geo $route { default pool; 10.82.250.0/24 near; }",
                            f"upstream near {{ server {near.target}; }}"]
        if kind == "deny":
            self.server += ["deny 10.82.251.0/24;", "allow all;"]
            plan.visitors.append(Client(source="10.82.251.7"))
        if self.maybe(0.05) and not plan.has_tls:
            plan.burst = 90
            self.stream.append("limit_conn_zone $server_port zone=all:64k;")
            self.server.append("limit_conn all 60;")
        if self.maybe(0.25):
            self.setting("proxy_protocol on")
        if self.maybe(0.1):
            self.listen += " proxy_protocol"
            self.setting("set_real_ip_from 0.0.0.0/0")
            plan.client = replace(plan.client, header=True)
            plan.visitors = [replace(client, header=True) for client in plan.visitors]
        if self.maybe(0.05) and plan.client.kind != "hello" and plan.burst < 60:
            self.server.append("proxy_ssl on;")
            for role in plan.roles:
                role.tls = True
        for line in "proxy_timeout 1m", "proxy_half_close on", "proxy_socket_keepalive on":
            if self.maybe(0.15):
                self.setting(line)

    def text(self):
        def block(head, lines):
            return [head + " {", *("    " + line for line in lines), "}"]
        server = [self.listen + ";", f"proxy_pass {self.target};", *self.server]
        return "\n".join(["events {}", *block("stream", [
            *self.stream, *block("upstream pool", self.upstream), *block("server", server)]), ""])


def compose(name, dice, pem):
    composer = Composer(name, dice, pem)
    composer.servers()
    composer.retries()
    (composer.udp if composer.is_udp else composer.tcp)()
    composer.plan.text = composer.text()
    return composer.plan
