"""Steps a node's wall clock, with a library that the node loads through ``LD_PRELOAD``.

The library is compiled when a run needs it. Go programs bypass the C library, so ``telegraft.harness.cluster.vdso``
shifts their clocks. ``bypassed_by`` detects programs that neither reaches, so that a run never claims a fault without
effect.
"""

import fcntl
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from importlib.resources import as_file, files
from pathlib import Path

from telegraft.harness.cluster import vdso
from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.vdso import SECONDS, has_go_code

PRELOAD = "LD_PRELOAD"

NOT_IN_PRELOAD = re.compile(r"[ :$]")
"""The dynamic loader splits ``LD_PRELOAD`` at spaces and colons and expands ``$LIB``, with no way to quote them."""

LOADING_S = (0.01, 0.05, 0.25)
"""The waits after which a process that seems unaffected is inspected again, since it may have only just started."""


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
    """Return why clock steps have no effect on the process, such as static linking, or "" if they work.

    The library counts as loaded if the process has the file ``mapped`` in its memory map.
    """
    folder = Path("/proc", str(process))
    try:
        name = (folder / "exe").readlink().name
        if has_go_code(folder / "exe"):
            return "" if vdso.is_patched(process) else f"{name} is written in Go, and needs a tracer (ptrace)"
        maps = (folder / "maps").read_bytes()
        if maps and os.fsencode(mapped) not in maps.replace(b"\\012", b"\n"):  # empty while it exits
            causes = "it is statically linked, unsets LD_PRELOAD, or has another architecture or C library"
            return f"{name} did not load the preloaded library ({causes})"
        if library := _go_library(folder, maps):
            return f"{name} has loaded {library}, whose Go code reads the time without the C library"
    except FileNotFoundError, ProcessLookupError:  # the process has exited
        pass
    except OSError as error:
        return f"process {process} cannot be inspected ({error.strerror})"
    return ""


def _go_library(folder: Path, maps: bytes) -> str:
    """Return the name of a Go library in the memory map of the process with this folder in /proc, or ""."""
    root = (folder / "root").readlink()
    for name in re.findall(rb"^\S+ r-xp [^/\n]*(/.*)$", maps, re.MULTILINE):
        path = Path(os.fsdecode(name))
        with suppress(OSError, ValueError):  # deleted, or outside its root
            if has_go_code(folder / "root" / path.relative_to(root)):
                return path.name
    return ""


class SteppedClock:
    """A node's wall clock, which can be stepped while the node runs.

    ``stepped_clock.c`` adds an offset to the time of day. The offset is in the file ``path``, which every process of
    the node maps. The file outlives the processes, so a restarted node finds its clock unchanged.

    A Go program has a copy of the offset instead. The node's tracer installs it (``TracerSettings.clock_file``), and
    each step updates it in the ``processes`` of the node.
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
        with as_file(files("telegraft.harness.cluster") / "stepped_clock.c") as path:
            command = [compiler, "-O2", "-shared", "-fPIC", "-o", str(library), str(path)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise FaultUnsupported(f"{compiler} cannot compile the library to step clocks: {done.stderr.strip()}")
        return _move_to_plain_path(library) if NOT_IN_PRELOAD.search(str(library.resolve())) else library

    def __init__(self, path: Path, library: Path, processes: Callable[[], Iterable[int]] = tuple) -> None:
        self._path = path.resolve()
        self._library = library.resolve()
        self._processes = processes
        self._ahead_s = 0
        self._missed_step = ""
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
            fcntl.flock(file, fcntl.LOCK_EX)  # see ``vdso.patch``
            file.write(SECONDS.pack(self._ahead_s))
            for process in self._processes():
                self._update_copy(process)

    def _update_copy(self, process: int) -> None:
        try:
            if has_go_code(Path(f"/proc/{process}/exe")):
                vdso.set_offset(process, self._ahead_s)
        except FileNotFoundError, ProcessLookupError:  # the process has exited
            pass
        except OSError as error:
            self._missed_step = f"a step did not reach process {process} ({error.strerror})"

    def bypass_reason(self, processes: Iterable[int]) -> str:
        """Return why one of these processes is unaffected by clock steps or an earlier step has failed, or else ""."""
        for process in processes:
            for wait_s in (0, *LOADING_S):
                time.sleep(wait_s)
                if not (why := bypassed_by(process, self._path)):
                    break
            else:
                return why
        return self._missed_step

    def remove(self) -> None:
        """Remove the clock's file and the library, once all nodes have stopped."""
        for file in self.files:
            file.unlink(missing_ok=True)
