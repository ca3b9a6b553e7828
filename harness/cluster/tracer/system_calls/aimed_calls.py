"""Decodes the system calls at which kills are aimed, and recognizes programs that would not work under a tracer."""

import os
import stat
from contextlib import suppress
from pathlib import Path

from telegraft.harness.cluster.tracer.crash_points import DiskCall
from telegraft.harness.cluster.tracer.files.open_file import OpenFile
from telegraft.harness.cluster.tracer.system_calls import sync_calls
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.system_calls.seccomp import ALLOW, FOREIGN_CALL, TRACE, Rules
from telegraft.harness.cluster.tracer.system_calls.sync_calls import RENAMES

SYNCS = ("fsync", "fdatasync", "msync", "sync", "syncfs")

MINIMAL_RULES: Rules = {
    "ptrace": TRACE,  # a process can have only one tracer
    FOREIGN_CALL: ALLOW,
}
"""The filter of a node that is traced only for its clock or its files."""

RULES: Rules = {**{name: sync_calls.RULES[name] for name in (*SYNCS, *RENAMES)}, **MINIMAL_RULES}
"""The filter of a node that is traced only to aim kills."""


def decode(call: Call, directory: Path) -> DiskCall:
    """Describe a rename or a call that syncs, at which its thread has stopped."""
    path = "a file"
    with suppress(OSError):  # the node may not be inspected, or has been killed
        path = _path(call, directory) or path
    if path == str(directory):
        path = "the node's directory"
    return DiskCall("rename" if call.name in RENAMES else "sync", path.removeprefix(f"{directory}/"))


def _path(call: Call, directory: Path) -> str | None:
    if call.name in ("sync", "syncfs"):
        return "all files"
    if call.name == "msync":
        return "a mapped file"
    if names := sync_calls.NAME_CALLS.get(call.name):
        name = sync_calls.name_of(call, names.changed or names.removed)
        return None if name is None else os.path.join(_name(name.directory, directory), name.name)
    file = sync_calls.any_file(call, sync_calls.WRITTEN_DESCRIPTOR.get(call.name, 0))
    return None if file is None else _name(file, directory)


def _name(file: OpenFile, directory: Path) -> str:
    return file.path_below(directory) or file.name


def lacks_privileges(process: int) -> bool:
    """Return whether a process may have executed a program whose privileges it was denied, as traced processes are."""
    program = f"/proc/{process}/exe"
    try:
        file = os.stat(program)
        lines = Path(f"/proc/{process}/status").read_bytes().splitlines()
    except OSError as error:
        return isinstance(error, PermissionError)

    user, group = (int(line.split()[2]) for line in lines if line.startswith((b"Uid:", b"Gid:")))
    if file.st_mode & stat.S_ISUID and file.st_uid != user:
        return True
    if file.st_mode & stat.S_ISGID and file.st_gid != group:
        return True
    with suppress(OSError):
        return user != 0 and "security.capability" in os.listxattr(program)
    return False
