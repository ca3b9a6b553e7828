"""Small libraries that stand before the C library in the processes of a node (``LD_PRELOAD``), to fake what it does.

They are compiled when a run needs them. Programs that do not call the C library, such as those in Go, are not reached:
each fault that is made in this way finds out and says so, for a run must not pretend.
"""

from __future__ import annotations

import mmap
import shutil
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from importlib.resources import as_file, files
from pathlib import Path

PRELOAD = "LD_PRELOAD"

GO_MARK = b"\xff Go buildinf:"
"""Begins the build information in every Go program since 1.13."""


class NotPossible(RuntimeError):
    """A fault cannot be made here. The message says why, and what to do."""


def compiled(source: str, folder: Path, purpose: str) -> Path:
    """A library of this package, compiled into the folder. ``purpose`` ends the phrase "in order to". Raises
    ``NotPossible``."""
    compiler = shutil.which("gcc") or shutil.which("cc")
    if compiler is None:
        raise NotPossible(f"to {purpose}, the harness compiles a small library: install gcc")
    library = folder / Path(source).with_suffix(".so")
    with as_file(files("harness.faults") / source) as path:
        command = [compiler, "-O2", "-shared", "-fPIC", "-o", str(library), str(path)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise NotPossible(f"{compiler} cannot compile the library to {purpose}: {done.stderr.strip()}")
    return library


def joined(environment: Mapping[str, str], more: Mapping[str, str]) -> dict[str, str]:
    """Both environments. The libraries that either preloads are all preloaded."""
    libraries = [one[PRELOAD] for one in (more, environment) if one.get(PRELOAD)]
    return {**environment, **more} | ({PRELOAD: ":".join(libraries)} if libraries else {})


def bypassed_by(process: int, mapped: Path) -> str:
    """Why a preloaded library does not reach this process, or an empty string. The library maps the file ``mapped``."""
    folder = Path("/proc", str(process))
    with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
        name = (folder / "exe").readlink().name
        with (folder / "exe").open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            if content.find(GO_MARK) >= 0:
                return f"{name} is written in Go"
        maps = (folder / "maps").read_text()
        if maps and str(mapped) not in maps:  # empty while it exits
            return f"{name} takes no preloaded library (it is linked statically, or drops LD_PRELOAD)"
    return ""
