"""The format of a run's request and log files: JSON Lines between a header and a trailer.

The header names the run, and the trailer has a digest of the records. So a file that belongs to another run, is
incomplete or was changed is reported as such, and never gives the verdict valid.

Neither file holds a secret. Passwords, password hashes, tokens, reset codes, claims, join links and push subscriptions
are replaced by stand-ins that are equal exactly if the originals are. Uploads are stored compressed, and downloads as
digests.
"""

import hashlib
import zlib
from base64 import b64decode, b64encode
from pathlib import Path
from typing import NamedTuple

import msgspec

from linearizability.formats.files import open_history
from linearizability.history import HistoryError
from telegraft.impl.chat.secrets import digest_of

REQUESTS_FILE = "requests.jsonl"
LOG_FILE = "committed-log.jsonl"

RECORDING_MARK = "recording"
CONNECTION_MARK = "guest-connection"
GUESTS_MARK = "guests"
INFLUENCE_MARK = "changed-by-guests"
"""Observations in a history: the run has these files, someone has connected to an address for guests, an unrecorded
client begins to write as users of its own, and what all unrecorded clients have changed."""

VERSION = 4

SUMMARY_FIELDS_SINCE = {
    "last_activity": 2,
    "notify": 3,
    "notifications": 3,
    "last_notification": 3,
    "first_addressed": 4,
    "notification": 4,
}
"""The first version of the files in which a chat's summary or an invitation has each of these fields."""

PUSH_SECRETS = ("endpoint", "p256dh", "auth")

SECRET_CHARACTERS = 43
"""The length of a token's secret, which its stand-in must have too."""

MAX_UPLOAD_BYTES = 1024 * 1024
"""More than any recorded request or command carries."""


class UnusableFile(Exception):
    """A file cannot serve as evidence. The message names it and the cause."""


class _Header(msgspec.Struct):
    run: str
    version: int


class _Trailer(msgspec.Struct):
    sha256: str


class Contents[R](NamedTuple):
    records: list[R]
    is_unchanged: bool
    version: int


def concealed(secret: str) -> str:
    """Return the stand-in for a secret. An empty one, which means "none", stays empty."""
    if not secret:
        return ""
    return digest_of(secret)[:SECRET_CHARACTERS]


def concealed_digest(digest: str) -> str:
    """Given the digest of a secret, return the digest of its stand-in."""
    if not digest:
        return ""
    return digest_of(digest[:SECRET_CHARACTERS])


def packed(data: bytes) -> str:
    """Return uploaded bytes as text. That is short for the files of recorded clients, which repeat a pattern."""
    return b64encode(zlib.compress(data)).decode()


def unpacked(text: str) -> bytes:
    """Reverse ``packed``. Raises ``ValueError``."""
    try:
        return zlib.decompressobj().decompress(b64decode(text), MAX_UPLOAD_BYTES)
    except zlib.error as error:
        raise ValueError(f"the uploaded bytes are damaged ({error})") from None


class RecordWriter:
    """Writes one file. It is incomplete until ``close``."""

    def __init__(self, path: Path, run_id: str) -> None:
        self._file = path.open("wb")
        self._file.write(msgspec.json.encode(_Header(run_id, VERSION)) + b"\n")
        self._digest = hashlib.sha256()

    def write(self, record: object) -> None:
        line = msgspec.json.encode(record)
        self._digest.update(line)
        self._file.write(line + b"\n")

    def close(self) -> None:
        with self._file:
            self._file.write(msgspec.json.encode(_Trailer(self._digest.hexdigest())) + b"\n")


def read_records[R](path: Path, run_id: object, kind: type[R]) -> Contents[R]:
    """Return the records of a request or log file, decoded as ``kind``, and whether they still match its digest.

    Raises ``UnusableFile`` if the file is unreadable, malformed or truncated, or belongs to another run.
    """
    try:
        with open_history(path) as file:
            content = file.read()
    except OSError as error:
        raise UnusableFile(f"{path} cannot be read: {error.strerror}") from None
    except HistoryError as error:
        raise UnusableFile(str(error)) from None

    numbered = enumerate(content.splitlines(), 1)
    lines = [(number, line.strip()) for number, line in numbered if line.strip()]
    if not lines:
        raise UnusableFile(f"{path} is empty")

    header = _decode(path, *lines[0], _Header)
    if not 1 <= header.version <= VERSION:
        raise UnusableFile(f"{path} has the format version {header.version}, but this release reads 1 to {VERSION}")
    if header.run != run_id:
        raise UnusableFile(f"{path} belongs to another run than the history")
    try:
        trailer = _decode(path, *lines[-1], _Trailer)
    except UnusableFile:
        raise UnusableFile(f"{path} is truncated: it does not end with its digest") from None

    digest = hashlib.sha256()
    records = []
    for number, line in lines[1:-1]:
        digest.update(line)
        records.append(_decode(path, number, line, kind))
    return Contents(records, digest.hexdigest() == trailer.sha256, header.version)


def _decode[R](path: Path, number: int, line: bytes, kind: type[R]) -> R:
    try:
        return msgspec.json.decode(line, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise UnusableFile(f"{path}, line {number}: {error}") from None
