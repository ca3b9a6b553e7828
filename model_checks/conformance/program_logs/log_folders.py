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

LOG_NAME = re.compile(r"\.(jsonl|ndjson|log)(?![a-z])", re.IGNORECASE)
"""Rotation and compression add to such a name, as in ``app.log-20270104.xz``."""

OTHER_COMPRESSIONS = (".bz2", ".xz", ".zst", ".lz4", ".zip")
"""Only gzip is read."""

PIECE_NUMBER = re.compile(r"\.(\d{1,9})(?=\.|$)")
"""As in ``app.jsonl.2.gz`` or ``app.2.jsonl``. A higher one is older."""

DATED_PIECE = re.compile(r"(?P<log>.+\.(jsonl|ndjson|log))[-_.](?P<date>\d{4}-?\d\d-?\d\d[^.]*)(\.\w+)?")
"""As ``app.jsonl-20270104.gz`` or ``app.log.2027-01-04``."""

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
    pieces = list(chain.from_iterable(older_pieces(logs).values()))

    checked = {os.path.realpath(path) for path in (*paths, *logs)}
    skipped = [each for each in dict.fromkeys([*entries, *pieces]) if os.path.realpath(each) not in checked]
    unchecked = []
    for entry in skipped:
        files = (file for file in _files_in(entry, checked) if file in pieces or LOG_NAME.search(file.name))
        if any(map(_may_have_steps, files)):
            unchecked.append(entry)
    return Selection(list(dict.fromkeys(logs)), skipped, unchecked)


def older_pieces(logs: Sequence[Path]) -> dict[Path, list[Path]]:
    """Return the files beside each log that rotation has split off earlier, whether or not they are named."""
    pieces: defaultdict[Path, list[Path]] = defaultdict(list)  # by the file that is still being written
    for folder in dict.fromkeys(log.parent for log in logs):
        for file in sorted(filter(_age, folder.glob("*"))):
            pieces[_newest_piece(file)].append(file)

    # Without such a file, the numbers may be those of separate runs.
    rotated = (log for log in logs if _newest_piece(log) in pieces and _newest_piece(log).is_file())
    return {log: [file for file in pieces[_newest_piece(log)] if _age(file) > _age(log)] for log in rotated}


def _age(file: Path) -> tuple[int, ...]:
    """Return a key that is greater for an older piece, and empty for the file that is still being written."""
    if dated := DATED_PIECE.fullmatch(file.name):
        return tuple(-int(digits) for digits in re.findall(r"\d+", dated["date"]))
    found = PIECE_NUMBER.search(file.name)
    return (int(found[1]),) if found else ()


def _newest_piece(file: Path) -> Path:
    """Return ``app.jsonl`` for ``app.jsonl.2.gz``."""
    if dated := DATED_PIECE.fullmatch(file.name):
        return file.parent / dated["log"]
    name = PIECE_NUMBER.sub("", file.name, count=1)
    has_further_suffix = name != file.name and not name.endswith((".jsonl", ".ndjson", ".log"))
    return file.parent / (name.rpartition(".")[0] if has_further_suffix and name.count(".") > 1 else name)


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


def _may_have_steps(file: Path) -> bool:
    """Return whether a file has a step near its start, or is compressed in a way that hides its lines."""
    start = _start_of(file)
    if start is None or file.suffix.lower() in OTHER_COMPRESSIONS:
        return True
    return any(map(_is_step, start.lstrip().splitlines()))


def _is_step(line: bytes) -> bool:
    """A logger does not indent its lines, unlike the source code that calls it."""
    text = line.decode("utf-8-sig", "replace")
    try:
        record = json.loads(text) if text.startswith("{") else {}
    except ValueError, RecursionError:
        return False
    key = resolve("action", record)
    return key is not None and isinstance(record[key], str)


def _start_of(file: Path) -> bytes | None:
    """Return the first lines of a regular file, or None if reading fails."""
    try:
        if not file.is_file():
            return b""
        with open_history(file) as content:
            return content.read(INSPECTED_BYTES) + content.readline(MAX_LINE_BYTES)
    except OSError, HistoryError:
        return None
