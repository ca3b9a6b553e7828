"""Defines the terms of crash images, and names the calls with which a node changes its directory.

- A call's *kind* is its name and paths without their varying parts: ``write manifest.2`` is a ``write manifest.#``.
- A *place* is what a thread has just done, which is the kind of its last call. What comes next is no part of it, and
  neither is what other threads do, so threads add no places. A call is a place of its own if it repeats the last one,
  or is among the first few after a change of names. So is the moment at which a rename returns.
- A *visit* is one occasion on which the node is at a place: the call is complete, and another is about to begin.
- A visit's *effect* tells it from others, for example because its file is about to shrink.
- A *state* is what one sort of crash leaves, such as a kill or a power loss on ext4.
- An *image* is the node's directory in one state, and a *take* has the images of one visit.
- In a cluster, a take is a *cut*: it has the directories of all members at one instant. Equal places of different
  members are one place. A member often receives a file in one thread, and installs it in another. So there, the first
  few calls after a rename are places of their own whichever thread makes them, unless they have become routine.
"""

import os
import re
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files.open_file import OpenFile
from telegraft.harness.cluster.tracer.system_calls import aimed_calls, sync_calls
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.system_calls.sync_calls import (
    NAME_CALLS,
    O_CREAT,
    O_TRUNC,
    OPENS,
    WRITTEN_DESCRIPTOR,
    Name,
)

VARYING = re.compile(
    r"""
      [0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}             # a UUID, of which a part may have no digit
    | (?<=/)(?!db)[a-f]{2}(?![^/\ ])                        # a folder that is named after a hash
    | tmp\w{6,}                                             # from Python's or Rust's tempfile
    | (?<![A-Za-z])(?=[A-Z]*[a-z]+[A-Z]|[A-Z]{2,}[a-z])[A-Za-z]{6}(?![A-Za-z0-9])  # from mkstemp(3)
    | (?<![A-Za-z])[A-Za-z]*[0-9][A-Za-z0-9]*               # any word with a digit
    """,
    re.VERBOSE,
)

MAX_LOOKALIKES = 8
"""A random name may look like a word. After this many kinds of one call, depth and length, the rest count as one."""


class FileCall(NamedTuple):
    text: str  # such as ``rename log.tmp to log``
    paths: tuple[str, ...] = ()  # relative to the node's directory
    changes_names: bool = False  # emptying a file by opening it counts too
    length: int | None = None  # that which a truncation sets


class Kinds:
    """Removes the serial numbers and random names from the text of a call."""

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


def decode(call: Call, directory: Path) -> FileCall | None:
    """Return None if the call changes nothing below ``directory``."""
    if call.name in ("sync", "syncfs"):
        return FileCall(call.name)

    note = ""
    paths = []
    if call.name in WRITTEN_DESCRIPTOR:
        descriptor = call.arguments[WRITTEN_DESCRIPTOR[call.name]]
        paths.append(path_of(sync_calls.stored_file(call.thread, descriptor), directory))
    elif call.name == "msync":
        mapped = (path_of(file, directory) for file in sync_calls.mapped_files(call))
        paths.append(next(filter(None, mapped), ""))
    elif call.name in aimed_calls.SYNCS:
        paths.append(path_of(sync_calls.any_file(call, 0), directory))
    elif call.name in NAME_CALLS:
        paths += [path_of_name(sync_calls.name_of(call, path), directory) for path in reversed(NAME_CALLS[call.name])]
    elif call.name == "truncate":
        paths.append(path_of(sync_calls.named_file(call), directory))
    elif call.name in OPENS:
        flags = sync_calls.open_flags(call)
        if file := sync_calls.named_file(call):
            paths.append(path_of(file, directory) if flags & O_TRUNC else "")
            note = " (O_TRUNC)"
        elif flags & O_CREAT:
            paths.append(path_of_name(sync_calls.name_of(call, sync_calls.only_path(call)), directory))

    if not (inside := tuple(filter(None, paths))):
        return None
    changes_names = call.name in NAME_CALLS or call.name in OPENS
    length = call.arguments[1] if call.name in ("truncate", "ftruncate") else None
    return FileCall(f"{call.name} {' to '.join(inside)}{note}", inside, changes_names, length)


def path_of(file: OpenFile | None, directory: Path) -> str:
    path = file.path_below(directory) if file else None
    return os.path.relpath(path, directory) if path else ""


def path_of_name(name: Name | None, directory: Path) -> str:
    parent = path_of(name.directory, directory) if name else ""
    return os.path.normpath(f"{parent}/{name.name}") if name and parent else ""
