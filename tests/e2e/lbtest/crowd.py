# SPDX-License-Identifier: MIT
"""
Clients that connect to several nodes at chosen rates, or as often as they can, and how many of them
are served.
"""
import bisect
import select
import socket
import threading
import time

from .clients import is_established

HANDSHAKE_S, ANSWER_S = 0.4, 3  # how long a client of a Crowd waits


class Crowd:
    """
    Opens connections to <targets> at even intervals, from <sources> in turn, at the rates that
    set_rates() was given, however long answers take. The backend has to echo. stop() ends it.
    """

    def __init__(self, outside, targets, sources):
        self.targets, self.sources = targets, sources
        self.rates = [0.0] * len(targets)
        self.served = []  # (begin, answer), by the monotonic clock
        self.opened = 0
        self._halt = False
        self._error = None
        self._open, self._poll = {}, select.epoll()
        self._thread = threading.Thread(target=self._run, args=(outside,))
        self._thread.start()

    def set_rates(self, *rates):
        assert len(rates) == len(self.targets)
        self.rates = [float(r) for r in rates]

    def stop(self):
        self._halt = True
        self._thread.join()
        if self._error:
            raise self._error
        self.served.sort(key=lambda s: s[1])

    def _run(self, outside):
        try:
            outside.call(None, self._connect_all)
        except BaseException as error:  # for stop()
            self._error = error

    def _connect_all(self):
        due = [0.0] * len(self.targets)
        last = time.monotonic()
        while not self._halt or self._open:
            now = time.monotonic()
            for i, rate in enumerate(self.rates):
                due[i] += 0 if self._halt else rate * (now - last)
                while due[i] >= 1:
                    due[i] -= 1
                    self._connect(self.targets[i])
            last = now
            for fd, events in self._poll.poll(0.003, 512):
                self._go_on(fd, events)
            for fd, (s, since) in list(self._open.items()):
                if now - since < HANDSHAKE_S:
                    break
                if now - since > ANSWER_S or not is_established(s):
                    self._close(fd, s)
        self._poll.close()

    def _connect(self, to):
        s = socket.socket()
        s.setblocking(False)
        s.bind((self.sources[self.opened % len(self.sources)], 0))
        self.opened += 1
        self._open[s.fileno()] = (s, time.monotonic())
        s.connect_ex(to)
        self._poll.register(s, select.EPOLLOUT)

    def _go_on(self, fd, events):
        s, since = self._open[fd]
        try:
            if events & select.EPOLLOUT:
                s.send(b"y")
                self._poll.modify(fd, select.EPOLLIN)
                return
            if s.recv(1) == b"y":
                self.served.append((since, time.monotonic()))
        except OSError:
            pass  # refused
        self._close(fd, s)

    def _close(self, fd, s):
        self._open.pop(fd)
        # Closing alone does not end the registration: a child process that is just being started
        # may share the socket.
        self._poll.unregister(fd)
        # Reset: ports in TIME_WAIT would run out.
        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        s.close()

    def between(self, begin, end):
        """The connections that began and were answered in this time."""
        return [c for c in self.served if begin <= c[0] and c[1] < end]

    def excess(self, rate):
        """See excess()."""
        return excess(self.served, rate)


def excess(served, rate, step=0.2):
    """
    By how many connections the limit <rate> was exceeded at most, over all periods. <served> has
    the begin and the answer of each connection. Only connections that began and were answered
    within a period count for it: they were admitted within it for certain, however busy the machine
    was.
    """
    most = 0
    starts = sorted(served)
    first, last = starts[0][0], max(answer for _, answer in served)
    for i in range(int((last - first) / step) + 1):
        begin = first + i * step
        answers = sorted(a for b, a in starts[bisect.bisect_left(starts, (begin, 0)):])
        for n in range(1, int((last - begin) / step) + 2):
            inside = bisect.bisect_right(answers, begin + n * step)
            most = max(most, inside - rate * n * step)
    return most


def best_share(served, rate, seconds):
    """
    The largest part of the limit <rate> that was used in any period of <seconds>. A busy machine
    may stop the clients for a moment, but not during all of these periods.
    """
    answers = sorted(answer for _, answer in served)
    return max(bisect.bisect_left(answers, a + seconds) - i for i, a in enumerate(answers)) / \
        (rate * seconds)


class Insistent:
    """
    A client that opens <count> connections at a time, each as soon as the one before it was
    answered. After a refusal it tries again <pause> seconds later. The backend has to echo.
    """

    def __init__(self, to, count, pause=0.02):
        self.to, self.pause = to, pause
        self.served, self.refused = [], 0
        self._open, self._poll = {}, select.epoll()
        self._due = [0.0] * count  # when the next connections begin

    def run(self, seconds):
        """Returns (begin, answer) for each connection that was served, and the refusals."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            now = time.monotonic()
            while self._due and self._due[0] <= now:
                self._due.pop(0)
                self._connect()
            for fd, events in self._poll.poll(0.002):
                self._go_on(fd, events)
        for s, _ in self._open.values():
            s.close()
        self._poll.close()
        return self.served, self.refused

    def _connect(self):
        s = socket.socket()
        s.setblocking(False)
        # Reset at the end: ports in TIME_WAIT would run out.
        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        self._open[s.fileno()] = (s, time.monotonic())
        s.connect_ex(self.to)
        self._poll.register(s, select.EPOLLOUT)

    def _go_on(self, fd, events):
        s, since = self._open[fd]
        now = time.monotonic()
        try:
            if events & select.EPOLLOUT:
                s.send(b"y")
                self._poll.modify(fd, select.EPOLLIN)
                return
            answered = s.recv(1) == b"y"
        except OSError:
            answered = False
        if answered:
            self.served.append((since, now))
        else:
            self.refused += 1
        self._due.append(now if answered else now + self.pause)
        self._due.sort()
        self._open.pop(fd)
        self._poll.unregister(fd)
        s.close()
