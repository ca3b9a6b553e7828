"""Finds the logs in the folders that a user names, and the files there that hold steps which no check would see."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from linearizability.formats.files import open_history
from linearizability.history import HistoryError

SUFFIXES = (".jsonl", ".ndjson", ".jsonl.gz", ".ndjson.gz")

INSPECTED_BYTES = 1 << 16
STEP = re.compile(rb'^\s*\{(.*[\s,])?"action"\s*:', re.IGNORECASE | re.MULTILINE)


class Selection(NamedTuple):
    logs: list[Path]
    skipped: list[Path]  # the other entries of the folders
    unchecked: list[Path]  # those of them that are or contain a log


def find_logs(paths: Sequence[Path]) -> Selection:
    """Replace each folder with the logs in it. A folder without any log stays, and fails when it is read."""
    logs = []
    entries = []
    for path in paths:
        inside = sorted(path.glob("*"))
        logs += [each for each in inside if each.name.endswith(SUFFIXES)] or [path]
        entries += inside

    checked = {os.path.realpath(path) for path in (*paths, *logs)}
    skipped = [each for each in dict.fromkeys(entries) if os.path.realpath(each) not in checked]
    unchecked = [each for each in skipped if any(map(_is_log, _files_in(each, checked)))]
    return Selection(list(dict.fromkeys(logs)), skipped, unchecked)


def is_rotated_from(piece: Path, log: Path) -> bool:
    """Return whether a file may have the earlier steps of a log, as ``app.jsonl.1`` or ``app.1`` of ``app.jsonl``."""
    if piece.parent != log.parent or piece.name.partition(".")[0] != log.name.partition(".")[0]:
        return False
    start = _start_of(piece)
    return start is None or STEP.search(start) is not None


def _files_in(entry: Path, checked: Collection[str]) -> Iterator[Path]:
    """Yield a file, or those below a folder, unless they are checked. Hidden folders, such as ``.git``, have none."""
    if not entry.is_dir():
        yield entry
    elif not entry.name.startswith("."):
        for folder, subfolders, names in os.walk(entry):
            subfolders[:] = [name for name in subfolders if not name.startswith(".")]
            files = (Path(folder, name) for name in names)
            yield from (file for file in files if os.path.realpath(file) not in checked)


def _is_log(file: Path) -> bool:
    """Return whether a file has the name of a log and any content, or else a step near its start."""
    start = _start_of(file)
    if any(suffix in file.name.lower() for suffix in SUFFIXES):
        return start is None or bool(start.strip())
    return start is not None and STEP.search(start) is not None


def _start_of(file: Path) -> bytes | None:
    """Return the first lines of a regular file, or None if they are no readable text, as after compression."""
    try:
        if not file.is_file():
            return b""
        with open_history(file) as content:
            start = content.read(INSPECTED_BYTES)
    except (OSError, HistoryError):
        return None
    return None if b"\0" in start else start
