"""The processes that other processes have started, as Linux lists them in /proc."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

PROC = Path("/proc")


def children_of(pid: int) -> list[int]:
    """The ids of a process's children; none where the system does not list them."""
    with suppress(OSError):
        told = (file.read_text() for file in (PROC / str(pid) / "task").glob("*/children"))
        return [int(child) for children in told for child in children.split()]
    return []


def family_of(processes: Iterable[int]) -> list[int]:
    """These processes and all that they have started, parents first."""
    found = list(processes)
    for pid in found:  # grows on the way
        found += children_of(pid)
    return found
