"""Finds the logs in the folders that a user names, and the files there that hold steps which no check would see."""

import os
import re
import stat
from collections import defaultdict
from collections.abc import Collection, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from linearizability.formats.files import open_history
from linearizability.history import HistoryError
from telegraft.model_checks.conformance.program_logs.reader import MAX_LINE_BYTES, is_step

SUFFIXES = (".jsonl", ".ndjson", ".jsonl.gz", ".ndjson.gz")

LOG_NAME = re.compile(r"\.(jsonl|ndjson|log)(?![a-z])", re.IGNORECASE)
"""Rotation and compression add to such a name, as in ``app.log-20270104.xz``."""

OTHER_COMPRESSIONS = (".bz2", ".xz", ".zst", ".lz4", ".zip")
"""Only gzip is read."""

PIECE_NUMBER = re.compile(r"(?:\.|(?<=\.jsonl)-|(?<=\.ndjson)-|(?<=\.log)-)(\d{1,9})(?=\.|$)")
"""As in ``app.jsonl.2.gz``, ``app.jsonl-2`` or ``app.2.jsonl``. A higher one is older."""

DATED_PIECE = re.compile(r"(?P<log>.+\.(jsonl|ndjson|log))[-_.](?P<date>\d{4}-?\d\d-?\d\d[^.]*)(\.\w+)?")
"""As ``app.jsonl-20270104.gz`` or ``app.log.2027-01-04``."""

OLD_SUFFIX = ".old"

INSPECTED_BYTES = 1 << 16


class Unchecked(NamedTuple):
    """A log that was not named, or with ``error``, a file or folder that could not be read."""

    path: Path
    error: str = ""


class Selection(NamedTuple):
    logs: list[Path]
    skipped: list[Path]  # the other entries of the folders
    unchecked: dict[Path, Unchecked]  # those of them that may have steps


def find_logs(paths: Sequence[Path]) -> Selection:
    """Replace each folder with the logs in it. A folder without any log stays, and fails when it is read."""
    logs = []
    entries = []
    for path in paths:
        inside = sorted(path.glob("*"))
        logs += [each for each in inside if each.name.endswith(SUFFIXES)] or [path]
        entries += inside
    pieces = dict.fromkeys(chain.from_iterable(older_pieces(logs).values()))

    checked = {os.path.realpath(path) for path in (*paths, *logs)}
    skipped = [each for each in dict.fromkeys([*entries, *pieces]) if os.path.realpath(each) not in checked]
    unchecked = {}
    for entry in skipped:
        if found := _first_unchecked(entry, checked, is_piece=entry in pieces):
            unchecked[entry] = found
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
    if found:
        return (int(found[1]),)
    return (1,) if file.suffix == OLD_SUFFIX else ()


def _newest_piece(file: Path) -> Path:
    """Return ``app.jsonl`` for ``app.jsonl.2.gz``."""
    if dated := DATED_PIECE.fullmatch(file.name):
        return file.parent / dated["log"]
    if file.suffix == OLD_SUFFIX:
        return _newest_piece(file.with_suffix(""))
    name = PIECE_NUMBER.sub("", file.name, count=1)
    has_further_suffix = name != file.name and not name.endswith((".jsonl", ".ndjson", ".log"))
    return file.parent / (name.rpartition(".")[0] if has_further_suffix and name.count(".") > 1 else name)


def _first_unchecked(entry: Path, checked: Collection[str], *, is_piece: bool) -> Unchecked | None:
    """Search a file, or all below a folder. ``os.walk`` and ``Path.is_dir`` would hide what cannot be read."""
    visited = set()  # links may form cycles
    pending = [entry]
    for path in pending:  # grows while it is read
        real_path = os.path.realpath(path)
        if real_path in checked or real_path in visited:
            continue
        try:
            mode = path.stat().st_mode
            if stat.S_ISDIR(mode) and not _belongs_to_a_tool(path.name):
                visited.add(real_path)
                pending += sorted(path.iterdir())
            elif stat.S_ISREG(mode) and (is_piece or LOG_NAME.search(path.name)) and _may_have_steps(path, is_piece):
                return Unchecked(path)
        except FileNotFoundError:  # a link without a target
            continue
        except OSError as error:
            return Unchecked(path, error.strerror or str(error))
    return None


def _belongs_to_a_tool(folder: str) -> bool:
    return folder.startswith(".") or folder in ("__pycache__", "lost+found")


def _may_have_steps(file: Path, is_piece: bool) -> bool:
    """Return whether a file has a step near its start, or is compressed in a way that hides its lines."""
    if file.suffix.lower() in OTHER_COMPRESSIONS:
        return True
    try:
        with open_history(file) as content:
            start = content.read(INSPECTED_BYTES) + content.readline(MAX_LINE_BYTES)
    except HistoryError:
        return file.suffix != ".log"  # databases give that suffix to binary files
    text = start.decode("utf-8", "replace")
    is_binary = "\ufffd" in text or "\0" in text
    return (is_piece and is_binary) or any(map(is_step, text.split("\n")))
