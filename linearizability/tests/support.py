"""Helpers that many tests of the checker share."""

from collections.abc import Iterable
from typing import Any

import pytest

from linearizability import Operation, Verdict, check
from linearizability.models import find


def sequence(*calls: tuple[Any, Any]) -> list[Operation]:
    """One call after the other."""
    return [Operation(n, 0, 2 * n, 2 * n + 1, input, output) for n, (input, output) in enumerate(calls)]


def verdict(model: str, *calls: tuple[Any, Any]) -> Verdict:
    return check(find(model), sequence(*calls)).verdict


def no_tick() -> None:
    """A ``tick`` callback without a deadline."""


def sequential(calls, key=None):
    return [
        Operation(n, 0, 2 * n, 2 * n + 1, (f, value if key is None else {"key": key, "value": value}), reply)
        for n, (f, value, reply) in enumerate(calls)
    ]


def long_except(quick: str, names: Iterable[str]) -> list[Any]:
    """Return test parameters of which only ``quick`` runs in the quick tier."""
    return [pytest.param(name, marks=() if name == quick else pytest.mark.long) for name in names]
