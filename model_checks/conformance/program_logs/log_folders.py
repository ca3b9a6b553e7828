"""Finds the logs in the folders that a user names, and the files there that hold steps which no check would see."""

from __future__ import annotations

import json
import os
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from linearizability.formats.files import open_history
from linearizability.history import HistoryError
from telegraft.model_checks.conformance.program_logs.values import resolve

SUFFIXES = (".jsonl", ".ndjson", ".jsonl.gz", ".ndjson.gz")

PIECE_NUMBER = re.compile(r"\.(\d{1,9})(?=\.|$)")
"""As in ``app.jsonl.2.gz`` or ``app.2.jsonl``. A higher one is older."""

INSPECTED_BYTES = 1 << 16
MAX_LINE_BYTES = 1 << 24
"""How much more is read to complete the last inspected line."""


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
    entries += chain.from_iterable(older_pieces(logs).values())

    checked = {os.path.realpath(path) for path in (*paths, *logs)}
    skipped = [each for each in dict.fromkeys(entries) if os.path.realpath(each) not in checked]
    stems = tuple(filter(None, map(_stem, logs)))
    unchecked = [each for each in skipped if any(_is_log(file, stems) for file in _files_in(each, checked))]
    return Selection(list(dict.fromkeys(logs)), skipped, unchecked)


def older_pieces(logs: Sequence[Path]) -> dict[Path, list[Path]]:
    """Return the numbered files beside each log that rotation has split off earlier, whether or not they are named."""
    numbered: defaultdict[Path, list[Path]] = defaultdict(list)  # by the file that is still being written
    for folder in dict.fromkeys(log.parent for log in logs):
        for file in sorted(filter(_piece_number, folder.glob("*"))):
            numbered[_newest_piece(file)].append(file)

    # Without such a file, the numbers may be those of separate runs.
    rotated = (log for log in logs if _newest_piece(log) in numbered and _newest_piece(log).is_file())
    return {
        log: [file for file in numbered[_newest_piece(log)] if _piece_number(file) > _piece_number(log)]
        for log in rotated
    }


def _piece_number(file: Path) -> int:
    found = PIECE_NUMBER.search(file.name)
    return int(found[1]) if found else 0


def _newest_piece(file: Path) -> Path:
    """Return ``app.jsonl`` for ``app.jsonl.2.gz``."""
    name = PIECE_NUMBER.sub("", file.name, count=1)
    has_further_suffix = name != file.name and not name.endswith((".jsonl", ".ndjson", ".log"))
    return file.parent / (name.rpartition(".")[0] if has_further_suffix and name.count(".") > 1 else name)


def is_rotated_from(piece: Path, log: Path) -> bool:
    """Return whether a file may have the earlier steps of a log, as ``app.jsonl.1`` or ``app-1`` of ``app.jsonl``."""
    is_namesake = re.fullmatch(rf"{re.escape(_stem(log))}([-_]\d.*)?", _stem(piece)) is not None
    return piece.parent == log.parent and is_namesake and _is_log(piece, (_stem(log),))


def _stem(file: Path) -> str:
    return file.name.partition(".")[0]


def _files_in(entry: Path, checked: Collection[str]) -> Iterator[Path]:
    """Yield a file, or those below a folder, unless they are checked. The folders of tools have none."""
    if not entry.is_dir():
        yield entry
    elif not _belongs_to_a_tool(entry.name):
        for folder, subfolders, names in os.walk(entry):
            subfolders[:] = [name for name in subfolders if not _belongs_to_a_tool(name)]
            files = (Path(folder, name) for name in names)
            yield from (file for file in files if os.path.realpath(file) not in checked)


def _belongs_to_a_tool(folder: str) -> bool:
    return folder.startswith(".") or folder == "__pycache__"


def _is_log(file: Path, stems: tuple[str, ...]) -> bool:
    """Return whether a file has a step near its start. If it is unreadable, as after compression, its name decides."""
    start = _start_of(file)
    if start is not None and any(map(_is_step, start.lstrip().splitlines())):
        return True
    if start is not None and _is_text(start):
        return False
    has_stem = any(file.name.startswith(stem) and not file.name[len(stem) :][:1].isalpha() for stem in stems)
    return has_stem or any(suffix in file.name.lower() for suffix in SUFFIXES)


def _is_step(line: bytes) -> bool:
    """A logger does not indent its lines, unlike the source code that calls it."""
    text = line.decode("utf-8-sig", "replace")
    try:
        record = json.loads(text) if text.startswith("{") else {}
    except ValueError, RecursionError:
        return False
    key = resolve("action", record)
    return key is not None and isinstance(record[key], str)


def _is_text(content: bytes) -> bool:
    try:
        return "\0" not in content.decode()
    except UnicodeDecodeError:
        return False


def _start_of(file: Path) -> bytes | None:
    """Return the first lines of a regular file, or None if reading fails."""
    try:
        if not file.is_file():
            return b""
        with open_history(file) as content:
            return content.read(INSPECTED_BYTES) + content.readline(MAX_LINE_BYTES)
    except OSError, HistoryError:
        return None
