# SPDX-License-Identifier: MIT
"""Upgrades of a daemon while its UDP clients go on sending."""
import threading

from .process import wait_until
from .udp import WAIT


def upgrade(udp, /, *rules, **top):
    """With <rules>, the new daemon has another configuration."""
    if rules:
        udp.daemon.configure(udp.config(*rules, **top))
    return udp.upgrade()


class Talk:
    """In this context <clients> ask all the time, four questions at once. None may get lost."""

    def __init__(self, clients):
        self.clients, self.rounds, self.failure = clients, 0, None
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def _run(self):
        try:
            while not self._over.wait(0.001):
                asked = [(c, {c.send() for _ in range(4)}) for c in self.clients]
                for client, questions in asked:
                    assert {client.receive(4 * WAIT) for _ in questions} == questions
                self.rounds += 1
        except AssertionError as failure:
            self.failure = failure

    def go_on(self):
        enough = self.rounds + 3
        wait_until(lambda: self.rounds >= enough or self.failure, 5 * WAIT, "more answers")

    def __enter__(self):
        self._thread.start()
        self.go_on()
        return self

    def __exit__(self, *_):
        self.go_on()
        self._over.set()
        self._thread.join()
        assert not self.failure


def kill(udp, /, *rules, **top):
    """Like upgrade(), but the old daemon is killed first."""
    udp.daemon.crash()
    udp.daemon.command = [word for word in udp.daemon.command if word != "--takeover"]
    if rules:
        udp.daemon.configure(udp.config(*rules, **top))
    return udp.daemon.start()
