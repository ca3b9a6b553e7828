"""Runs the production ``RealDisk`` on real files next to a simulated disk, and compares every result.

Its system calls are intercepted: they fail, transfer only a part, and show what was synced and which descriptors are
open. So this checks both that ``RealDisk`` keeps the contract of ``Disk``, and that the simulated disk resembles it.
"""

from __future__ import annotations

import errno
import fcntl
import os
import tempfile
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from harness.simulation.workloads.storage.promises import require, require_equal
from harness.simulation.workloads.storage.rig import HOST, Rig, substituted
from impl.storage import disk as disk_module
from impl.storage.disk import AlreadyLocked, Disk, RealDisk, find_file, sync_output_directory

STEPS = 60
NAMES = ("a", "b", "folder/c")
F_FULLFSYNC = 51

SYSTEM_ERRORS = {
    "open": ("EMFILE", "EACCES"),
    "read": ("EIO",),
    "pwrite": ("ENOSPC", "EIO"),
    "ftruncate": ("EDQUOT", "EIO"),
    "posix_fallocate": ("ENOSPC",),
    "fsync": ("EINVAL", "EIO"),
    "fdatasync": ("EIO",),
    "full_fsync": ("ENOTSUP", "EIO"),
    "thread": ("EAGAIN",),
}


class _System:
    """Stands in for the modules ``os`` and ``fcntl``, the C library, and threads."""

    F_FULLFSYNC = F_FULLFSYNC

    def __init__(self, rig: Rig, *, is_linux: bool) -> None:
        self._rig = rig
        self._is_linux = is_linux
        self.descriptors: set[int] = set()
        self.errors: list[str] = []
        self.calls: list[str] = []

    def __getattr__(self, name: str) -> Any:
        if name in ("posix_fallocate", "fdatasync", "sync_file_range", "mallopt") and not self._is_linux:
            raise AttributeError(name)
        if name in ("fsync", "fdatasync", "posix_fallocate", "sync_file_range"):
            return partial(self._use, name)
        return getattr(fcntl if name.startswith(("LOCK_", "flock")) else os, name)

    def _enter(self, call: str) -> None:
        if code := self._rig.call_sites.draw(f"system.{call}", SYSTEM_ERRORS.get(call, ())):
            self._rig.note(f"{code} from {call}")
            self.errors.append(code)
            raise OSError(getattr(errno, code), code)
        self.calls.append(call)

    def _use(self, call: str, descriptor: int, *arguments: Any) -> None:
        require(descriptor in self.descriptors, f"{call} gets a descriptor that is not open")
        self._enter(call)
        if call == "posix_fallocate":
            offset, size_bytes = arguments
            require(size_bytes > 0, "posix_fallocate gets no length")
            os.ftruncate(descriptor, offset + size_bytes)

    def open(self, path: Path, flags: int, mode: int = 0o777) -> int:
        self._enter("open")
        descriptor = os.open(path, flags, mode)
        self.descriptors.add(descriptor)
        return descriptor

    def close(self, descriptor: int) -> None:
        self.descriptors.remove(descriptor)
        os.close(descriptor)

    def getpid(self) -> int:
        return 7

    def read(self, descriptor: int, size_bytes: int) -> bytes:
        self._use("read", descriptor)
        return os.read(descriptor, self._rig.random.choice((size_bytes, size_bytes // 2)))

    def pwrite(self, descriptor: int, data: bytes, offset: int) -> int:
        self._use("pwrite", descriptor)
        require(data, "pwrite gets no data")
        return os.pwrite(descriptor, data[: self._rig.random.choice((8, 30, len(data)))], offset)

    def ftruncate(self, descriptor: int, size_bytes: int) -> None:
        self._use("ftruncate", descriptor)
        os.ftruncate(descriptor, size_bytes)

    def fcntl(self, descriptor: int, request: int) -> None:
        require(request == F_FULLFSYNC and not self._is_linux, "fcntl gets an unknown request")
        self._use("full_fsync", descriptor)

    def new_thread(self, *, target: Callable[[], None], name: str = "", daemon: bool = False) -> SimpleNamespace:
        """Return a thread that is as slow as it can be: it runs when it is joined."""
        require(daemon, "a hanging read would keep the process from exiting")

        def start() -> None:
            try:
                self._enter("thread")
            except OSError:
                raise RuntimeError("can't start new thread") from None
            thread.join = target

        thread = SimpleNamespace(start=start)
        return thread


def run_round(rig: Rig) -> None:
    platform = rig.deal("platform", ("linux", "darwin"))
    system = _System(rig, is_linux=platform == "linux")
    stand_ins = {"os": system, "fcntl": system, "_LIBC": system, "sys": SimpleNamespace(platform=platform)}
    with (
        tempfile.TemporaryDirectory(dir=rig.folder) as folder,
        substituted(disk_module, **stand_ins, Thread=system.new_thread, _ZEROS_BYTES=50),
    ):
        comparison = _Comparison(rig, system, Path(folder), platform)
        try:
            for _ in range(STEPS):
                comparison.step()
        finally:
            for descriptor in system.descriptors:
                os.close(descriptor)


def _operate(operation: str, name: str, offset: int, data: bytes, disk: Disk, root: Path) -> object:
    path = root / name
    match operation:
        case "create" | "allocate" | "write" | "truncate":
            with closing(disk.open_file(path, create=True) if operation in _CREATING else disk.open_file(path)) as file:
                if operation == "allocate":
                    file.allocate(len(data))
                elif operation == "truncate":
                    file.truncate(min(offset, disk.file_size(path)))
                else:
                    file.write(offset, data)
                file.write_back()
                file.sync()
                return [find_file(disk, root / other) == file.file_id for other in NAMES]
        case "read ahead":
            disk.read_ahead(path)
            return disk.read_file(path)
        case "read":
            return disk.read_at(path, offset, len(data) // 4), disk.read_file(path), disk.file_size(path)
        case "rename":
            disk.rename(root / "a", root / "b")
        case "remove":
            disk.remove(path)
        case "remove tree":
            disk.remove_tree(root / name.partition("/")[0])
        case "make":
            disk.make_directory(root / "folder")
        case "sync":
            disk.sync_directory(root)
        case "sync output":
            sync_output_directory(disk, root)
        case "lock":
            lock = disk.lock(root / "lock")
            try:
                disk.lock(root / "lock")
            except AlreadyLocked as error:
                return error.path.name, error.holder in ("a simulated process", disk.read_file(error.path).decode())
            finally:
                lock.release()
    return disk.list_directory(root)


_CREATING = ("create", "allocate")
_SYNCING = (*_CREATING, "write", "truncate", "sync", "sync output")
_OPERATIONS = (*_SYNCING, *["read ahead", "read", "lock"] * 2, "create", "rename", "remove", "remove tree", "make")

_HARMLESS_ERRORS = {
    "read ahead": ("EMFILE", "EACCES", "EIO", "EAGAIN"),
    "sync output": ("EINVAL", "EACCES"),
    "lock": ("ENOSPC", "EDQUOT"),
}


def _outcome(operation: Callable[[Disk, Path], object], disk: Disk, root: Path) -> object:
    try:
        return operation(disk, root)
    except OSError as error:
        return errno.errorcode[error.errno or 0]


class _Comparison:
    def __init__(self, rig: Rig, system: _System, folder: Path, platform: str) -> None:
        self._rig = rig
        self._system = system
        self._folder = folder
        self._platform = platform
        self._real = RealDisk()

    def step(self) -> None:
        rig = self._rig
        system = self._system
        kind = rig.deal("operation", _OPERATIONS)
        name = rig.random.choice(NAMES)
        operation = partial(
            _operate, kind, name, rig.random.randrange(40), rig.random.randbytes(rig.random.randint(1, 120))
        )
        rig.note(f"{kind} {name} on {self._platform}")
        lock_file = self._folder / "lock"
        if lock_file.exists():
            lock_file.write_bytes(b"pid of an earlier process")

        system.errors = []
        system.calls = []
        with rig.call_sites.arming(HOST, "system", rig.random, repeats=2):
            actual = _outcome(operation, self._real, self._folder)
        require_equal("the number of open descriptors", len(system.descriptors), 0)

        if set(system.errors) - {"ENOTSUP", *_HARMLESS_ERRORS.get(kind, ())}:
            require_equal("the error", actual, system.errors[0])
            for file in (name, "lock"):  # the call may have had a part of its effect
                if (self._folder / file).exists():
                    rig.disk.put(Path("/", file), (self._folder / file).read_bytes())
            return

        require_equal("the result", actual, _outcome(operation, rig.disk, Path("/")))
        self._compare_files()
        if not isinstance(actual, str) and set(system.errors) <= {"ENOTSUP"}:
            self._check_calls(kind)

    def _compare_files(self) -> None:
        for name in NAMES:
            real = self._folder / name
            simulated = self._rig.disk.files(Path("/", name).parent).get(real.name)
            require_equal(f"the content of {name}", real.read_bytes() if real.exists() else None, simulated)
        for real in self._folder.iterdir():
            require(not real.stat().st_mode & 0o077, f"other users have access to {real.name}")

    def _check_calls(self, kind: str) -> None:
        """Check the effects that no file shows."""
        calls = self._system.calls
        if kind in _SYNCING:
            needs_full_sync = self._platform == "darwin" and not self._system.errors
            require(calls[-1] in (("full_fsync",) if needs_full_sync else ("fsync", "fdatasync")), "nothing is synced")
        if kind == "allocate":
            require("pwrite" in calls, "the zeros are not written")
            is_prepared = {"posix_fallocate", "sync_file_range"} <= set(calls)
            require(is_prepared or self._platform != "linux", "the space is not reserved, or not written back")
        if kind == "read ahead":
            require("read" in calls, "nothing is read ahead")
        if kind == "lock":
            require_equal("the lock file", (self._folder / "lock").read_bytes(), b"pid 7")
