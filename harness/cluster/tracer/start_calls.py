"""Lists the kinds of file calls that a node makes while it starts, and picks the call that a fault hits.

Only calls on the node's directory count, since an interpreter makes hundreds elsewhere. A fault hits a single call of
its kind. Its error admits a failure: ENOENT would be a lie, after which a store may rightly start empty.
"""

import os
from collections import deque
from errno import EIO, EMFILE, ENOMEM, ENOSPC
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.tracer import places
from telegraft.harness.cluster.tracer.messages import KILL, CallSeries, StartFault, StartTrace
from telegraft.harness.cluster.tracer.system_calls import sync_calls
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.system_calls.seccomp import READING_NUMBERS, TRACE, Rules
from telegraft.harness.cluster.tracer.system_calls.sync_calls import (
    NAME_CALLS,
    O_CREAT,
    OPENS,
    RENAMES,
    WRITTEN_DESCRIPTOR,
    PathArgument,
)

LOOKUPS = {
    **dict.fromkeys(("stat", "lstat", "access"), PathArgument(0)),
    **dict.fromkeys(("newfstatat", "statx", "faccessat", "faccessat2"), PathArgument(1, 0)),
}
"""On a local disk, these fail only if the inode is not cached. ``fstat`` and ``lseek`` never reach the disk."""

READS = ("read", "readv", "pread64", "preadv", "preadv2")

MAPPED_DESCRIPTOR = 4

SHELLS = frozenset({"sh", "ash", "bash", "busybox", "dash", "ksh", "ksh93", "mksh", "zsh", "test", "["})
"""Their ``test`` cannot report an error, so any launcher would take a failed call for a missing file."""

CALLS_KEPT = 8


def rules(fault: StartFault | None, *, lists_errors: bool) -> Rules:
    """Return the filter of one start. Each stop costs time, so it has only the reads that this start needs."""
    names = [*OPENS, *READING_NUMBERS]
    if fault is not None:
        names = [name for name in names if fault.error != KILL and fault.kind.startswith(f"{name} ")]
    elif not lists_errors:
        names = []
    return {**sync_calls.RULES, **dict.fromkeys(names, TRACE)}


class _Option(NamedTuple):
    """A way to disturb one call."""

    text: str
    error: int
    is_rare: bool = False


class StartCalls:
    """Follows the starts of one node. Methods raise ``OSError``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._kinds = places.Kinds()
        self._is_watching = False
        self._fault: StartFault | None = None
        self._possible: dict[StartFault, CallSeries] = {}
        self._latest: dict[StartFault, str] = {}  # the last call of each kind
        self._changes: deque[str] = deque(maxlen=CALLS_KEPT)
        self._hit = ""
        self._elsewhere: set[tuple[str, str]] = set()  # calls on absolute paths outside, which every start repeats

    def begin(self, fault: StartFault | None) -> None:
        self._is_watching = True
        self._fault = fault
        self._possible = {}
        self._changes.clear()
        self._hit = ""

    def end(self) -> StartTrace:
        self._is_watching = False
        return StartTrace(dict(self._possible), tuple(self._changes), self._hit)

    def before(self, call: Call) -> StartFault | None:
        """Return the fault if this call is to suffer it."""
        if not self._is_watching:
            return None

        argument = sync_calls.only_path(call) if call.name in OPENS else LOOKUPS.get(call.name)
        path = sync_calls.path_text(call, argument) if argument else ""
        if (argument and not path) or (call.name, path) in self._elsewhere:  # without a path, it is an fstat
            return None

        file_call = places.decode(call, self._directory)
        change = file_call.text if file_call else ""
        options = [_Option(change, KILL)] if change else []
        failure = _change_failure(call, change) if change else _read_failure(call, self._directory)
        if failure and not _is_shell(call.thread):
            options.append(failure)

        if not change and not failure and os.path.isabs(path) and sync_calls.name_of(call, argument):
            self._elsewhere.add((call.name, path))

        for option in options:
            fault = StartFault(self._kinds.of(option.text), option.error, option.is_rare)
            skip = self._count(fault, option.text)
            if fault._replace(skip=skip) == self._fault:
                self._is_watching = False
                self._hit = option.text
                return self._fault
        if change:
            self._changes.append(change)
        return None

    def _count(self, fault: StartFault, text: str) -> int:
        """Add a call to the series of its kind, and return how many have preceded it."""
        earlier = self._possible.get(fault, CallSeries(0))
        last_file = earlier.last_file if text == self._latest.get(fault) else earlier.length
        self._possible[fault] = CallSeries(earlier.length + 1, last_file)
        self._latest[fault] = text
        return earlier.length


def _change_failure(call: Call, text: str) -> _Option | None:
    if call.name == "sync":  # it returns nothing
        return None
    if call.name in OPENS:
        return _Option(text, EMFILE if sync_calls.named_file(call) else ENOSPC)
    if call.name in NAME_CALLS:
        return _name_failure(call, text)
    needs_space = call.name in WRITTEN_DESCRIPTOR and call.name != "ftruncate"
    return _Option(text, ENOSPC if needs_space else EIO)


def _name_failure(call: Call, text: str) -> _Option:
    """A call that creates an existing name, or removes a missing one, ends after the lookup, and needs no space."""
    created, removed = (sync_calls.name_of(call, argument) for argument in NAME_CALLS[call.name])
    has_source = removed is not None and os.path.lexists(removed.link)
    is_new = created is not None and not os.path.lexists(created.link)
    has_effect = has_source if removed or call.name in RENAMES else is_new
    return _Option(text, ENOSPC if has_effect and is_new else EIO, is_rare=not has_effect)


def _read_failure(call: Call, directory: Path) -> _Option | None:
    if call.name in LOOKUPS:
        # The working directory is always cached.
        name = sync_calls.name_of(call, LOOKUPS[call.name])
        path = places.path_of_name(name, directory) if name and name.name not in ("", ".") else ""
        return _Option(f"{call.name} {path}", EIO, is_rare=True) if path else None

    if call.name in OPENS:
        file = sync_calls.named_file(call)
        if file or sync_calls.open_flags(call) & O_CREAT:
            path = places.path_of(file, directory)
        else:
            path = places.path_of_name(sync_calls.name_of(call, sync_calls.only_path(call)), directory)
        error = EMFILE
    elif call.name == "getdents64":
        path = places.path_of(sync_calls.any_file(call, 0), directory)
        error = EIO
    elif call.name in READS:
        path = places.path_of(sync_calls.stored_file(call.thread, call.arguments[0]), directory)
        error = EIO
    elif call.name == "mmap":
        path = places.path_of(sync_calls.stored_file(call.thread, call.arguments[MAPPED_DESCRIPTOR]), directory)
        error = ENOMEM
    else:
        return None
    return _Option(f"{call.name} {path}", error) if path else None


def _is_shell(thread: int) -> bool:
    return os.path.basename(os.readlink(f"/proc/{thread}/exe")) in SHELLS
