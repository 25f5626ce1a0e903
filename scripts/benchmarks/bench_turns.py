# SPDX-License-Identifier: MIT
"""
The order in which contestants take turns, and the statistics of their rounds. The speed of a
machine drifts by more than the differences of interest, so only turns of one round are compared.
"""

import math
import statistics

Figures = dict[str, float]  # of one turn


def order(paths: tuple[str, ...], number: int) -> tuple[str, ...]:
    """
    Returns the order of round <number>. It rotates, so that every path has every place equally
    often. After each full rotation it is mirrored, so that no path always follows the same one.
    """
    turn, shift = divmod(number, len(paths))
    rotated = paths[shift:] + paths[:shift]
    return rotated[::-1] if turn % 2 else rotated


def interval(values: list[float]) -> tuple[float, float] | None:
    """
    Returns two of the values between which the true median lies with a probability of at least
    95 %, whatever their distribution is (sign test). Fewer than six values give none.
    """
    count = len(values)
    rank = ways = 0
    while 40 * (ways := ways + math.comb(count, rank)) <= 2**count:
        rank += 1
    ranked = sorted(values)
    return (ranked[rank - 1], ranked[-rank]) if rank else None


def spread(values: list[float], digits: int, unit: str = "") -> str:
    """The median with its 95 % interval, or with the extremes if there are too few values."""
    low, high = interval(values) or (min(values), max(values))
    return (f"{statistics.median(values):,.{digits}f}{unit} "
            f"({low:,.{digits}f}-{high:,.{digits}f})")


def with_interval(values: list[float]) -> str:
    bounds = interval(values)
    middle = f"{statistics.median(values):.3f}"
    return f"{middle} ({min(bounds):.3f}-{max(bounds):.3f})" if bounds else middle


def verdict(values: list[float], least: float) -> str:
    word = "met" if statistics.median(values) >= least else "missed"
    bounds = interval(values)
    if not bounds:
        return word + ", too few rounds"
    return word + ", within the noise" if bounds[0] < least <= bounds[1] else word
