"""A wall clock of its own for each node, which can be stepped while the node runs: for programs that take a preloaded
library.

Theory of operation
-------------------
``stepped_clock.c`` adds to the time of day what a file says; all processes of a node have that file in their memory. So
a process whose memory lacks it does not see the steps. Programs in Go take the library, if they are linked to the C
library at all, and then ask the kernel for the time. They are known by the mark that Go leaves in each program.

The file outlasts the processes: a node that is started again finds the clock as it was.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from pathlib import Path

from harness.faults import preload
from harness.faults.preload import GO_MARK as GO_MARK

SECONDS = struct.Struct("=q")


def compiled(folder: Path) -> Path:
    """The library, compiled into this folder. Raises ``NotPossible``."""
    return preload.compiled("stepped_clock.c", folder, "step clocks")


class SteppedClock:
    """The clock of one node. ``path`` is that of its file, ``library`` the compiled one."""

    def __init__(self, path: Path, library: Path) -> None:
        self._path = path.resolve()
        self._library = library.resolve()
        self._ahead_s = 0
        self._path.write_bytes(SECONDS.pack(0))
        self._path.chmod(0o644)  # the node may run as another user

    @property
    def environment(self) -> dict[str, str]:
        """What the processes of the node need."""
        return {preload.PRELOAD: str(self._library), "STEPPED_CLOCK": str(self._path)}

    def step(self, by_s: int) -> None:
        """Set the clock ahead, or back if ``by_s`` is negative. Steps add up."""
        self._ahead_s += by_s
        with self._path.open("r+b", buffering=0) as file:  # in place: the processes have this file in their memory
            file.write(SECONDS.pack(self._ahead_s))

    def gap(self, processes: Iterable[int]) -> str:
        """Why not all of these processes see the steps, in words; empty if they do."""
        for process in processes:
            if why := preload.bypassed_by(process, self._path):
                return f"{why}, so it asks the kernel for the time, not the C library"
        return ""

    def remove(self) -> None:
        """Remove the clock's file; the node has ended for good."""
        self._path.unlink(missing_ok=True)
