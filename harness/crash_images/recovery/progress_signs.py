"""Tells a member that catches up from one that is stuck, without knowing its program.

Activity is no evidence: a stuck member may fetch the same snapshot, write the same temporary file and log the same
error for ever. Neither is a quiet disk, since a member may catch up in memory. But a loop repeats itself, and progress
does not. So progress is anything *new* in the member's files, messages, or data from its peers. Work that shows in none
of these still needs memory or CPU time.

Every rule errs towards progress, which only leaves a run unknown.
"""

import os
import re
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from linearizability.shared_output.formatting import shortened, visible
from telegraft.harness.cluster.log_entries import ANSI_COLOR, format_line
from telegraft.harness.cluster.log_errors import MAX_COLUMNS, NUMBER
from telegraft.harness.cluster.log_reading import read_end, written_bytes

MAX_REMEMBERED = 200_000
"""The most lines, file versions or pieces of traffic that are remembered. Any other counts as new."""

MAX_FILES = 20_000
"""A directory with more files is not examined, and always counts as changed."""

READ_BYTES = 1 << 20
"""The most that one sample reads of a file. A larger one is compared by its size and its time of modification."""

SAMPLE_BYTES = 32 << 20
"""The most that one sample reads of all files."""

HEAD_BYTES = 4096

TRAFFIC_BYTES = 8 << 20
"""How much traffic is kept, to recognize data that arrives again in pieces of other sizes."""

MIN_PIECE_BYTES = 32
"""A shorter piece may be part of earlier data by chance."""

MESSAGE_BYTES = 2048
"""A piece of traffic up to this size may be a heartbeat with a timestamp."""

TIMESTAMP = re.compile(
    r"""
      (\d{4}[-/]\d\d[-/]\d\d[T\ ])?\d\d?:\d\d:\d\d([.,]\d+)?
    | (?<![\d.])[12]\d{9}(\d{3}){0,3}(\.\d+)?(?!\d)  # Unix time
    | ^\W*\d+\.\d{3,}(?![\d%/]|\ %)                  # the time since a start
    """,
    re.VERBOSE,
)

AFTER_WORD = re.compile(r"[a-z]{2}:? $")
"""A time in a sentence, as in "replayed up to 12:00:03", is not that of the line."""

INCIDENTAL = re.compile(
    r"""
      \d+(\.\d+){3}(:\d+|',\ \d+)?                          # an address, with a port that each connection draws
    | \b\d+(\.\d+)?\ ?[nuµm]s\b                             # how long a step took
    | \b(after|took)\W{0,3}\d+(\.\d+)?\ ?(s|secs?|seconds?)\b
    | \b(attempts?|retry|retries|try|tries)\W{0,3}\d+ | \b\d+\ (attempts|retries|tries|times)\b
    """,
    re.VERBOSE | re.IGNORECASE,
)
"""Numbers that change in a loop too."""

DISTANCE = re.compile(r"\b(eta|remain\w*|left|behind|lag\w*)\b", re.IGNORECASE)
"""In a line that says how far the member has to go, a time may be that distance."""

HTTP_DATE = re.compile(rb"\r\ndate: [^\r]*", re.IGNORECASE)

PROSE = re.compile(r"[A-Za-z]{2,}[:,]? [A-Za-z]{2,}[:,]? [A-Za-z]{2,}")

ERROR = re.compile(
    r"error|exception|fatal|panic|severe|corrupt|\b(err|fail\w*|cannot|can't|could not|unable|invalid|refus\w+)\b",
    re.IGNORECASE,
)
WARNING = re.compile(r"\b(warn\w*|wrn|retry\w*|reject\w*|mismatch\w*|already|missing|giving up)\b", re.IGNORECASE)

LOST_CLIENT = re.compile(r"broken ?pipe|connection ?reset|processing of request", re.IGNORECASE)
"""What a server logs when a client has given up, as those of the harness do."""


class _Seen:
    """A set of bounded size."""

    def __init__(self) -> None:
        self._hashes: set[int] = set()

    def add(self, value: object) -> bool:
        """Return whether the value is new."""
        if hash(value) in self._hashes:
            return False
        if len(self._hashes) < MAX_REMEMBERED:
            self._hashes.add(hash(value))
        return True


class Messages:
    """The lines of a member's logs, and its errors for clients."""

    def __init__(self) -> None:
        self._seen = _Seen()
        self._wordings = _Seen()
        self._best_rank = (0, False)
        self.most_telling = ""
        """An error before a warning before any other line, then one that recurs, and then the latest."""

    def is_new(self, line: str) -> bool:
        """Any number may say how far the member has come, even in a complaint, unless it is known to be incidental."""
        timestamp = TIMESTAMP.search(line)
        if timestamp and not _is_content(line[: timestamp.start()]):
            line = line[: timestamp.start()] + line[timestamp.end() :]
        return self._seen.add(line if DISTANCE.search(line) else INCIDENTAL.sub("", line))

    def read(self, lines: Iterable[str]) -> bool:
        """Take note of the lines of a log, and return whether any is new."""
        has_news = False
        for line in lines:
            text = format_line(ANSI_COLOR.sub("", line))
            has_news |= self.is_new(text)
            self._rank(text[:HEAD_BYTES])
        return has_news

    def _rank(self, line: str) -> None:
        is_in_stack_trace = line[:1].isspace() or line.startswith("Traceback ")
        if is_in_stack_trace or LOST_CLIENT.search(line) or not any(map(str.isalpha, line)):
            return
        severity = 2 if ERROR.search(line) else int(bool(WARNING.search(line)))
        recurs = not self._wordings.add(NUMBER.sub("", line))
        rank = (severity, recurs)
        if rank >= self._best_rank:
            self._best_rank = rank
            self.most_telling = visible(shortened(line.strip(), MAX_COLUMNS))


def _is_content(before_time: str) -> bool:
    return bool(AFTER_WORD.search(before_time) or DISTANCE.search(before_time))


def _is_message(line: str) -> bool:
    """A store may keep its data in lines of text too, and two equal ones are then two updates."""
    has_only_words = bool(line) and not NUMBER.search(line)
    return has_only_words or any(pattern.search(line) for pattern in (ERROR, WARNING, PROSE, TIMESTAMP))


class Output:
    """The file that receives a member's output."""

    def __init__(self, path: Path, messages: Messages) -> None:
        self._path = path
        self._messages = messages
        self._size = written_bytes(path) if path.exists() else 0
        self._offset = self._size  # of the first line that has not been read

    def has_news(self) -> bool:
        with suppress(OSError):
            size = written_bytes(self._path)
            added_bytes = size - self._size
            self._size = size

            lines, self._offset = _lines_after(self._path, self._offset)
            is_line_growing = added_bytes > 0 and not lines  # such as a row of dots
            has_unread_part = added_bytes > READ_BYTES
            return self._messages.read(lines) or is_line_growing or has_unread_part
        return False


def _lines_after(path: Path, offset: int) -> tuple[list[str], int]:
    """Return the last complete lines after an offset, and the offset of their end. A carriage return ends a line."""
    start, text = read_end(path, offset, READ_BYTES)
    end = max(text.rfind(b"\n"), text.rfind(b"\r")) + 1
    lines = text[:end].decode(errors="replace").splitlines()
    is_first_cut = start > offset
    return lines[1:] if is_first_cut else lines, start + end


class _Version(NamedTuple):
    size: int
    head: bytes
    digest: int
    modified_ns: int = 0  # of a file that is not read whole


class Files:
    """The files in a member's directory.

    A change is progress if the member has not written the same before, and if it lasts for another sample or is
    followed by more. So is the removal of a file that was there at first, which no loop can repeat.
    """

    def __init__(self, directory: Path, messages: Messages) -> None:
        self._directory = directory
        self._messages = messages
        self._seen = _Seen()
        self._sizes: dict[tuple[Path, int], range] = {}  # those that were written, by the file and the hash of its head
        self._originals: set[Path] = set()  # the files of the first sample that are still there
        self._versions: dict[Path, _Version] = {}
        self._line_ends: dict[Path, int] = {}  # of the text logs
        self._unconfirmed: dict[Path, int] = {}  # the digests that were new at the last sample
        self._has_sample = False

    def changed(self) -> str:
        """Take a sample, and return the name of a file that shows progress, or "". The first shows none. Blocks."""
        versions = dict(self._read())
        if len(versions) > MAX_FILES:
            return "."

        if not self._has_sample:
            self._has_sample = True
            self._versions = versions
            self._originals = set(versions)
            return ""

        changes = {path: version for path, version in versions.items() if version != self._versions.get(path)}
        news = {path: version.digest for path, version in changes.items() if self._is_new(path, version)}
        digests = {version.digest for version in versions.values()}  # a file may have been renamed
        lasting = [path for path, digest in self._unconfirmed.items() if news or path in versions or digest in digests]
        removed = self._originals - versions.keys()

        self._originals -= removed
        self._unconfirmed = news
        self._versions = versions
        self._line_ends = {path: end for path, end in self._line_ends.items() if path in versions}
        signs = lasting or removed
        return str(min(signs).relative_to(self._directory)) if signs else ""

    def _is_new(self, path: Path, version: _Version) -> bool:
        if (lines := self._appended_messages(path, version)) is not None:
            return self._messages.read(lines)
        if not version.size:  # a marker says all with its name
            return self._seen.add(path)

        is_written_again = self._is_written_again(path, version)
        return self._seen.add(version.digest) and not is_written_again

    def _is_written_again(self, path: Path, version: _Version) -> bool:
        """A sample may catch a file at any point while the member writes it once more."""
        key = (path, hash(version.head))
        sizes = self._sizes.get(key, range(version.size, version.size))
        if len(self._sizes) < MAX_REMEMBERED:
            self._sizes[key] = range(min(sizes.start, version.size), max(sizes.stop, version.size))
        is_in_place = path in self._versions and self._versions[path].size == version.size
        return sizes.start < version.size < sizes.stop and not is_in_place

    def _appended_messages(self, path: Path, version: _Version) -> list[str] | None:
        """Return the lines that were appended to a text log, or None if this is another change."""
        before = self._versions.get(path, _Version(0, b"", 0))
        is_appended = version.size > before.size and version.head.startswith(before.head)
        offset = self._line_ends.pop(path, before.size)
        if not is_appended or b"\0" in version.head:
            return None
        try:
            lines, end = _lines_after(path, offset)
        except OSError:
            return None
        if not any(map(_is_message, lines)):
            return None
        self._line_ends[path] = end
        return lines

    def _read(self) -> Iterator[tuple[Path, _Version]]:
        budget = SAMPLE_BYTES
        paths = (Path(folder, name) for folder, _, names in os.walk(self._directory) for name in sorted(names))
        for _, path in zip(range(MAX_FILES + 1), paths, strict=False):
            with suppress(OSError):  # it has been removed
                status = path.lstat()
                if not stat.S_ISREG(status.st_mode):
                    continue
                # A write through a mapping need not change the time of modification.
                is_read_whole = status.st_size <= min(READ_BYTES, budget)
                with path.open("rb") as file:
                    content = file.read(READ_BYTES if is_read_whole else HEAD_BYTES)
                if is_read_whole:
                    budget -= len(content)
                    yield path, _Version(len(content), content[:HEAD_BYTES], hash(content))
                else:
                    yield path, self._large_version(path, status, content)

    def _large_version(self, path: Path, status: os.stat_result, head: bytes) -> _Version:
        """A copy is known by its size and its head. Only the time shows a write into a file that keeps its size."""
        size = status.st_size
        before = self._versions.get(path)
        if before is None or before.size != size:
            return _Version(size, head, hash((size, head)), status.st_mtime_ns)
        if before.modified_ns == status.st_mtime_ns and before.head == head:
            return before
        return _Version(size, head, hash((size, head, status.st_mtime_ns)), status.st_mtime_ns)


class Traffic:
    """The data that a member receives from its peers."""

    def __init__(self) -> None:
        self._seen = _Seen()
        self._kept = bytearray()
        self._has_news = False

    def receive(self, data: bytes) -> None:
        data = HTTP_DATE.sub(b"", data)
        if len(data) <= MESSAGE_BYTES:
            data = TIMESTAMP.sub("", data.decode("latin-1")).encode("latin-1")
        if not self._seen.add(data):
            return
        self._has_news = self._has_news or len(data) < MIN_PIECE_BYTES or data not in self._kept
        if len(self._kept) < TRAFFIC_BYTES:
            self._kept += data

    def has_news(self) -> bool:
        """Return whether anything new has arrived since the last call."""
        has_news = self._has_news
        self._has_news = False
        return has_news
