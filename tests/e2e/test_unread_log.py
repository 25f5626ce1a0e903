# SPDX-License-Identifier: MIT
"""The daemon serves, reloads, upgrades and stops while nobody reads its log."""
import contextlib
import os
import re
import socket
import tty

import pytest

from lbtest import peer
from lbtest.daemon import rule
from lbtest.net import LB
from lbtest.process import die_with_parent, run, wait_until
from lbtest.talk import Talk

LISTEN, BACK = ("10.81.0.1", 6710), ("10.81.1.2", 7710)


def pipe():
    return os.pipe()


def stream_socket():
    return tuple(s.detach() for s in socket.socketpair())


def terminal():
    reader, writer = os.openpty()
    tty.setraw(writer)
    return reader, writer
