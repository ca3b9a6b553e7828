"""Steps a node's wall clock, with a library that the node loads through ``LD_PRELOAD``.

The library is compiled when a run needs it. It does not affect programs that bypass the C library, such as Go
programs; ``bypassed_by`` detects those, so that a run never claims a fault that had no effect.
"""

from __future__ import annotations

import mmap
import os
import re
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterable, Mapping
from contextlib import suppress
from importlib.resources import as_file, files
from pathlib import Path

from harness.cluster.fault_interface import FaultUnsupported

PRELOAD = "LD_PRELOAD"

NOT_IN_PRELOAD = re.compile(r"[ :$]")
"""The dynamic loader splits ``LD_PRELOAD`` at spaces and colons and expands ``$LIB``, with no way to quote them."""

GO_MARK = b"\xff Go buildinf:"
"""Begins the build information in every Go program since 1.13."""


SECONDS = struct.Struct("=q")


def _move_to_plain_path(library: Path) -> Path:
    folder = os.path.realpath(tempfile.gettempdir())
    descriptor, name = tempfile.mkstemp(".so", "telegraft-", "/tmp" if NOT_IN_PRELOAD.search(folder) else folder)
    with open(descriptor, "wb") as file:
        file.write(library.read_bytes())
        os.fchmod(descriptor, 0o755)  # the node may run as another user
    library.unlink()
    return Path(name)


def merge_environments(environment: Mapping[str, str], more: Mapping[str, str]) -> dict[str, str]:
    """Merge two environments, concatenating their ``LD_PRELOAD`` lists."""
    libraries = [one[PRELOAD] for one in (more, environment) if one.get(PRELOAD)]
    return {**environment, **more} | ({PRELOAD: ":".join(libraries)} if libraries else {})


def bypassed_by(process: int, mapped: Path) -> str:
    """Return why an ``LD_PRELOAD`` library has no effect on the process, such as static linking, or "" if it works.

    The library counts as loaded if the process has the file ``mapped`` in its memory map.
    """
    folder = Path("/proc", str(process))
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
        name = (folder / "exe").readlink().name
        with (folder / "exe").open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            if content.find(GO_MARK) >= 0:
                return f"{name} is written in Go"
        maps = (folder / "maps").read_bytes().replace(b"\\012", b"\n")
        if maps and os.fsencode(mapped) not in maps:  # empty while it exits
            return f"{name} did not load the preloaded library (it is statically linked, or unsets LD_PRELOAD)"
    return ""


class SteppedClock:
    """A node's wall clock, which can be stepped while the node runs.

    ``stepped_clock.c`` adds an offset to the time of day. The offset is in the file ``path``, which every process of
    the node maps. The file outlives the processes, so a restarted node finds its clock unchanged.
    """

    @staticmethod
    def compile_library(folder: Path) -> Path:
        """Compile the clock-shifting library and return its path. Raises ``FaultUnsupported``.

        It goes into ``folder``, or into a temporary file if ``LD_PRELOAD`` cannot name that folder.
        """
        compiler = shutil.which("gcc") or shutil.which("cc")
        if compiler is None:
            raise FaultUnsupported("to step clocks, the harness compiles a small library: install gcc")
        library = folder / "stepped_clock.so"
        with as_file(files("harness.cluster") / "stepped_clock.c") as path:
            command = [compiler, "-O2", "-shared", "-fPIC", "-o", str(library), str(path)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise FaultUnsupported(f"{compiler} cannot compile the library to step clocks: {done.stderr.strip()}")
        return _move_to_plain_path(library) if NOT_IN_PRELOAD.search(str(library.resolve())) else library

    def __init__(self, path: Path, library: Path) -> None:
        self._path = path.resolve()
        self._library = library.resolve()
        self._ahead_s = 0
        self._path.write_bytes(SECONDS.pack(0))
        self._path.chmod(0o644)  # the node may run as another user

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that make a node's processes read their time of day from this clock."""
        return {PRELOAD: str(self._library), "STEPPED_CLOCK": str(self._path)}

    @property
    def files(self) -> tuple[Path, ...]:
        """The files that a node with a root of its own must see, at the same paths."""
        return self._path, self._library

    def step(self, by_s: int) -> None:
        """Set the clock ahead, or back if ``by_s`` is negative. Steps add up."""
        self._ahead_s += by_s
        with self._path.open("r+b", buffering=0) as file:  # in place, because the processes have mapped the file
            file.write(SECONDS.pack(self._ahead_s))

    def bypass_reason(self, processes: Iterable[int]) -> str:
        """Return why one of these processes is unaffected by clock steps, or "" if all are affected."""
        for process in processes:
            if why := bypassed_by(process, self._path):
                return f"{why}, so it reads the time without the C library"
        return ""

    def remove(self) -> None:
        """Remove the clock's file and the library, once all nodes have stopped."""
        for file in self.files:
            file.unlink(missing_ok=True)
