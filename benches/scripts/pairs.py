"""Compares rounds that were measured in turns. Neighbours meet the same speed of the machine, so each pair gives one ratio."""

from statistics import median, quantiles


def p99_change(without, loaded):
    """Both are lists of microseconds, at least two in each."""
    low, middle, high = quantiles([after / before - 1 for before, after in zip(without, loaded)])
    return (f"p99 {median(without):.0f} us without, {median(loaded):.0f} us with; "
            f"median of {len(loaded)} pairs {middle:+.1%}, half of them within {low:+.1%} and {high:+.1%}")
