"""Names the calls with which a node changes its directory. A *place* is a pair of such calls in a row.

For example, ``openat manifest.2`` and then ``write manifest.2`` is the same place as with ``manifest.3``.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from pathlib import Path

from harness.cluster.tracer import aimed_calls, sync_calls
from harness.cluster.tracer.open_file import OpenFile
from harness.cluster.tracer.ptrace import Call
from harness.cluster.tracer.sync_calls import NAME_CALLS, O_CREAT, O_TRUNC, OPENS, WRITTEN_DESCRIPTOR, Name

VARYING = re.compile(
    r"""
      [0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}             # a UUID, of which a part may have no digit
    | (?<=/)[a-f]{2}(?![^/\ ])                              # a folder that is named after a hash
    | tmp\w{6,}                                             # from Python's or Rust's tempfile
    | (?<![A-Za-z])(?=[A-Z]*[a-z]+[A-Z]|[A-Z]{2,}[a-z])[A-Za-z]{6}(?![A-Za-z0-9])  # from mkstemp(3)
    | (?<![A-Za-z])[A-Za-z]*[0-9][A-Za-z0-9]*               # any word with a digit
    """,
    re.VERBOSE,
)

MAX_LOOKALIKES = 8
"""A random name may look like a word. After this many kinds of one call, depth and length, the rest count as one."""


class Kinds:
    """Removes the serial numbers and random names from the results of ``describe``."""

    def __init__(self) -> None:
        self._lookalikes: defaultdict[str, set[str]] = defaultdict(set)

    def of(self, call: str) -> str:
        name, _, paths = call.partition(" ")
        kind = f"{name} {VARYING.sub('#', paths)}".rstrip()
        outline = f"{name} {re.sub('[^/ ]', '#', paths)}"
        known = self._lookalikes[outline]
        if len(known) < MAX_LOOKALIKES:
            known.add(kind)
        return kind if kind in known else outline


def describe(call: Call, directory: Path) -> str:
    """Return a text such as ``rename log.tmp to log``, or "" if the call changes nothing below ``directory``."""
    if call.name in ("msync", "sync", "syncfs"):
        return call.name

    paths = []
    if call.name in WRITTEN_DESCRIPTOR:
        descriptor = call.arguments[WRITTEN_DESCRIPTOR[call.name]]
        paths.append(path_of(sync_calls.stored_file(call.thread, descriptor), directory))
    elif call.name in aimed_calls.SYNCS:
        paths.append(path_of(sync_calls.any_file(call, 0), directory))
    elif call.name in NAME_CALLS:
        paths += [path_of_name(sync_calls.name_of(call, path), directory) for path in reversed(NAME_CALLS[call.name])]
    elif call.name == "truncate":
        paths.append(path_of(sync_calls.named_file(call), directory))
    elif call.name in OPENS:
        paths.append(_created_or_emptied(call, directory))
    return f"{call.name} {' to '.join(filter(None, paths))}" if any(paths) else ""


def _created_or_emptied(call: Call, directory: Path) -> str:
    flags = sync_calls.open_flags(call)
    if file := sync_calls.named_file(call):
        path = path_of(file, directory) if flags & O_TRUNC else ""
        return path and f"{path} (O_TRUNC)"
    return path_of_name(sync_calls.name_of(call, sync_calls.only_path(call)), directory) if flags & O_CREAT else ""


def path_of(file: OpenFile | None, directory: Path) -> str:
    path = file.path_below(directory) if file else None
    return os.path.relpath(path, directory) if path else ""


def path_of_name(name: Name | None, directory: Path) -> str:
    parent = path_of(name.directory, directory) if name else ""
    return os.path.normpath(f"{parent}/{name.name}") if name and parent else ""
