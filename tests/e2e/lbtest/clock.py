# SPDX-License-Identifier: MIT
"""A time of day for the TLS of daemons, which a test can set ahead (preload/clock.c)."""
import os

from .process import BUILD


class Clock:
    """A daemon that is started with wrap=clock.wrap follows it. Its timers keep the real time."""

    def __init__(self, folder):
        self.file = folder / "clock"
        self.file.write_bytes(bytes(2))
        self.wrap = ("env", f"LB_CLOCK_FILE={self.file}",
                     f"LD_PRELOAD={BUILD}/tests/e2e/preload/clock.so",
                     f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0")

    def set_ahead(self, minutes):
        with self.file.open("r+b") as file:
            file.write(bytes([0, minutes]))
