"""Merges the entries that the nodes of a real run applied into one file, and decodes that file.

Nodes compact their logs, so each copies every entry to a file outside its data directory before it applies the entry
(``telegraft.harness.chat.node_main``). Whatever a client can have seen is therefore in at least one copy.
"""

import hashlib
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from telegraft.harness.chat.replay.coverage import REQUEST_TYPES
from telegraft.harness.chat.replay.run_files import (
    LOG_FILE,
    PUSH_SECRETS,
    RecordWriter,
    UnusableFile,
    concealed,
    concealed_digest,
    packed,
    unpacked,
)
from telegraft.harness.chat.replay.specified_log import LoggedCommand, commands_in
from telegraft.impl.raft.messages import Entry

MAX_TEXT_BYTES = 12_000
"""In a chat that no recorded client reads, a longer text is stored as its digest. A bulk writer sends many."""

MAX_PACKED_CHUNK = 1000
"""A chunk that needs more characters is a guest's, and is replaced by a stand-in of the same length."""


class CommandRecord(msgspec.Struct, omit_defaults=True):
    type: str
    fields: dict[str, Any]
    session_id: int = 0
    step_limit: int = 0
    rules_version: int = 0


class EntryRecord(msgspec.Struct):
    """One line of the file. Two lines have the same index only if nodes applied different entries there."""

    index: int
    term: int
    commands: list[CommandRecord]


def merge_copies(copies: Iterable[Path], target: Path, run_id: str, unread_chats: Collection[int] = ()) -> None:
    """Write the distinct entries of the nodes' copies to ``target``, in order."""
    records = [record_of(entry, unread_chats) for entry in _distinct_entries(copies)]
    writer = RecordWriter(target, run_id)
    for record in sorted(records, key=lambda record: record.index):
        writer.write(record)
    writer.close()


def _distinct_entries(copies: Iterable[Path]) -> Iterator[Entry]:
    """Yield the log entries in the nodes' files, skipping duplicates and incomplete lines."""
    seen: set[bytes] = set()
    for path in copies:
        with path.open("rb") as lines:
            for line in lines:
                digest = hashlib.sha256(line.strip()).digest()
                if digest in seen:
                    continue
                seen.add(digest)

                # A line is incomplete if the node was killed while writing it, before it applied the entry.
                with suppress(msgspec.DecodeError):
                    yield msgspec.json.decode(line, type=Entry)


def record_of(entry: Entry, unread_chats: Collection[int] = ()) -> EntryRecord:
    """Convert a Raft log entry into a record of the log file, with its secrets concealed."""
    commands = []
    for session_id, command, step_limit, rules_version in commands_in(entry):
        fields = {name: _stored_value(name, value) for name, value in command._asdict().items()}
        if fields.get("chat_id") in unread_chats and len(fields.get("text", "").encode()) > MAX_TEXT_BYTES:
            fields["text"] = concealed(fields["text"])
        commands.append(CommandRecord(type(command).__name__, fields, session_id, step_limit, rules_version))
    return EntryRecord(entry.index, entry.term, commands)


def _stored_value(field: str, value: Any) -> Any:
    """Return the value to store for a command's field. Secrets are replaced by digests."""
    if field in ("secret", "claim"):
        return concealed_digest(value)
    if field in ("password", "before", *PUSH_SECRETS):
        return concealed(value)
    if field == "data":
        return _stored_chunk(value)
    return value


def _stored_chunk(data: bytes) -> str:
    text = packed(data)
    if len(text) <= MAX_PACKED_CHUNK:
        return text
    return packed(hashlib.sha256(data).digest().ljust(len(data)))


def commands_of(entry: EntryRecord) -> list[LoggedCommand]:
    """Return an entry's commands in the specification's types. Raises ``UnusableFile``."""
    commands = []
    for record in entry.commands:
        kind = REQUEST_TYPES.get(record.type)
        if kind is None or "proposed_id" not in kind._fields:
            raise UnusableFile(f"{LOG_FILE}, entry {entry.index}: {record.type!r} is not a command")
        try:
            unchecked = kind(**record.fields)
            if "data" in record.fields:
                unchecked = unchecked._replace(data=unpacked(unchecked.data))
            command = msgspec.convert(list(unchecked), kind)  # checks the types of the fields
        except (TypeError, ValueError, msgspec.ValidationError) as error:
            raise UnusableFile(f"{LOG_FILE}, entry {entry.index}: invalid {record.type}: {error}") from None
        commands.append(LoggedCommand(record.session_id, command, record.step_limit, record.rules_version))
    return commands
