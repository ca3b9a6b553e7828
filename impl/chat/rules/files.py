"""Implements the commands that upload, send, read and remove files. ``impl/chat/store/files.py`` describes the tables.

A file's chunks precede its message in the log, so the acknowledgment of the message covers them. A file that was sent
is deleted together with its message's text.

One entry deletes a file's row, and each node removes the chunks afterward, so replicas hold different rows for a while.
Overwriting the chunks is too much work for one entry, and deleting them in repeated commands would add half-deleted
files to the specification.
"""

from typing import Final, NamedTuple

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CHUNK_BYTES, Done, File, Granted, Rejected, Reply
from telegraft.impl.chat.rules import accounts, chats, steps
from telegraft.impl.chat.rules.context import Handlers, Membership, State
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store import files
from telegraft.impl.chat.store.corrections import id_ahead_ms_of
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import Progress, bounds_of, storable

PURGED_PER_CHUNK: Final = 2
"""The number of deleted chunks that are purged for each new one, so that the database does not outgrow the quota."""


class _Record(NamedTuple):
    """A row of the table ``files``."""

    file: File
    author: int
    is_sent: bool
    is_removed: bool


def _find(state: State, chat_id: int, file_id: int) -> _Record | None:
    select = "SELECT name, size, author, seq > 0, is_removed FROM files WHERE file_id = ? AND chat_id = ?"
    row = state.database.conn.execute(select, (storable(file_id), chat_id)).fetchone()
    if row is None:
        return None
    name, size, author, is_sent, is_removed = row
    return _Record(File(file_id, name, size), author, is_sent, is_removed)


def _drop_upload(state: State, file_id: int) -> None:
    state.cache.change_files("DELETE FROM files WHERE file_id = ? AND seq = 0", file_id)


# --- uploading and sending --------------------------------------------------------------------------------------


def begin_upload(
    state: State, progress: Progress, command: commands.BeginUpload, new_id: int, membership: Membership
) -> Reply:
    """Create an upload, which counts against the quota with its full size at once."""
    connection = state.database.conn
    count, oldest_id, oldest_ms = connection.execute(
        "SELECT count(*), min(file_id), min(began_ms) FROM files WHERE author = ? AND seq = 0", (command.actor,)
    ).fetchone()
    is_at_limit = count >= commands.MAX_UPLOADS
    if is_at_limit and progress.time_ms - oldest_ms < commands.STALE_UPLOAD_MS:
        return Rejected("too-many-uploads", membership.as_of)

    free_bytes = min(command.quota_bytes, ID_MAX) - files.read_totals(connection).used_bytes
    if not command.quota_bytes or not 0 <= command.size <= free_bytes:
        return Rejected("file-quota-full", membership.as_of)

    if is_at_limit:
        _drop_upload(state, oldest_id)
    insert = """
        INSERT INTO files (file_id, chat_id, author, name, size, began_ms, seq, position, is_removed)
        VALUES (?, ?, ?, ?, ?, ?, 0, 0, 0)
    """
    row = (new_id, command.chat_id, command.actor, command.name, command.size, progress.time_ms)
    state.cache.change_files(insert, *row)
    update_user_version(connection)
    progress.last_id = new_id
    return commands.UploadBegun(new_id, membership.as_of)


def put_chunk(state: State, command: commands.PutChunk, membership: Membership) -> Reply:
    """Store a chunk of the caller's upload. A repetition succeeds, even after the file was sent."""
    record = _find(state, command.chat_id, command.file_id)
    if record is None or record.author != command.actor or record.is_removed:
        return Rejected("no-such-file", membership.as_of)
    if not 0 <= command.number < files.chunk_count(record.file.size):
        return Rejected("wrong-chunk", membership.as_of)
    if len(command.data) != min(record.file.size - command.number * CHUNK_BYTES, CHUNK_BYTES):
        return Rejected("wrong-chunk", membership.as_of)

    connection = state.database.conn
    is_repeated = record.is_sent or files.has_chunk(connection, command.file_id, command.number)
    if not is_repeated:
        files.purge(connection, PURGED_PER_CHUNK)  # first, so that the new chunk reuses the pages
        files.save_chunk(connection, command.file_id, command.number, command.data)
    elif files.load_chunk(connection, command.file_id, command.number) != command.data:
        return Rejected("chunk-differs", membership.as_of)
    return Granted(membership.as_of)


def send_files(
    state: State, progress: Progress, command: commands.SendFiles, new_id: int, membership: Membership
) -> Reply:
    """Append a text or a reply that has the caller's uploads as its files."""
    if command.about:
        target = state.cache.target(command.chat_id, command.about)
        if target is None or target.kind not in commands.TEXTS:
            return Rejected("no-such-message", membership.as_of)
    uploads = _named_uploads(state, command)
    if not uploads:
        return Rejected("no-such-file", membership.as_of)
    if not all(files.is_complete(state.database.conn, upload) for upload in uploads):
        return Rejected("incomplete-file", membership.as_of)

    text = command.text or "\n".join(upload.name for upload in uploads)
    if command.about:
        text = f"{command.about} {text}"
    posted = chats.post(state, progress, command, membership, new_id, kind=command.kind, text=text)
    state.cache.attach_files(posted.seq, uploads)
    return posted


def _named_uploads(state: State, command: commands.SendFiles) -> tuple[File, ...]:
    """Return the uploads that a message names, or none if it may not have all of them."""
    file_ids = command.file_ids
    if len(file_ids) > commands.MAX_FILES or len(set(file_ids)) < len(file_ids):
        return ()

    uploads = []
    for file_id in file_ids:
        record = _find(state, command.chat_id, file_id)
        if record is None or record.author != command.actor or record.is_sent:
            return ()
        uploads.append(record.file)
    return tuple(uploads)


# --- dropping and removing --------------------------------------------------------------------------------------


def cancel_upload(state: State, command: commands.CancelUpload, membership: Membership) -> Reply:
    """Drop the caller's upload. Another user's upload is treated like one that does not exist."""
    record = _find(state, command.chat_id, command.file_id)
    if record is not None and record.is_sent:
        return Rejected("not-allowed", membership.as_of)
    if record is not None and record.author == command.actor:
        _drop_upload(state, command.file_id)
    return Granted(membership.as_of)


def remove_files(state: State, _progress: Progress, command: commands.RemoveFiles, _session_id: int) -> Reply:
    """Free the space of uploads and sent files on behalf of an operator. The messages do not change."""
    if not accounts.may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)
    if len(command.file_ids) > commands.MAX_REMOVALS:
        return Rejected("not-allowed", 0)

    for file_id in map(storable, command.file_ids):
        _drop_upload(state, file_id)
        state.cache.change_files("UPDATE files SET is_removed = 1 WHERE file_id = ?", file_id)
    return Done()


def expire_uploads(state: State, progress: Progress, _command: commands.ExpireUploads, _session_id: int) -> Reply:
    """Drop as many abandoned uploads as one log entry allows."""
    # Log time never decreases, so this is also the order of the ids.
    expired = "INDEXED BY uploads_by_age WHERE seq = 0 AND began_ms <= ? ORDER BY began_ms, file_id"
    if _drop_step(state, expired, progress.time_ms - commands.UPLOAD_LIFETIME_MS):
        return Done()
    return commands.DoneInPart(0)


def drop_uploads_of_user(state: State, user_id: int) -> None:
    """Drop all of a user's uploads, of which there are at most ``MAX_UPLOADS``."""
    state.cache.change_files("DELETE FROM files WHERE author = ? AND seq = 0", user_id)


def drop_uploads_of_chat(state: State, chat_id: int) -> bool:
    """Drop as many of a chat's uploads as one log entry allows. Return whether none remain."""
    return _drop_step(state, "INDEXED BY files_by_message WHERE chat_id = ? AND seq = 0 ORDER BY file_id", chat_id)


def _drop_step(state: State, selection: str, value: int) -> bool:
    """Drop the first uploads of a selection, the SQL after ``FROM files``. Return whether none remain."""
    has_more = steps.exceeds_limit(state, f"files {selection}", value)
    delete = f"DELETE FROM files WHERE file_id IN (SELECT file_id FROM files {selection} LIMIT ?)"
    state.cache.change_files(delete, value, steps.items_per_step(state))
    return not has_more


# --- queries ----------------------------------------------------------------------------------------------------


def read_chunk(state: State, query: commands.ReadChunk, membership: Membership) -> Reply:
    """Return a chunk of a sent file. Raises ``sqlite3.DatabaseError`` instead of returning damaged bytes."""
    record = _find(state, query.chat_id, query.file_id)
    if record is None or not record.is_sent:
        return Rejected("no-such-file", membership.as_of)
    if record.is_removed:
        return Rejected("file-removed", membership.as_of)
    if not record.file.size and not query.number:
        return commands.Chunk(record.file, b"", membership.as_of)
    if not 0 <= query.number < files.chunk_count(record.file.size):
        return Rejected("wrong-chunk", membership.as_of)

    data = files.load_chunk(state.database.conn, query.file_id, query.number)
    return commands.Chunk(record.file, data, membership.as_of)


def find_usage(state: State, _query: commands.FindFileUsage) -> commands.FileUsage:
    totals = state.progress.file_totals
    return commands.FileUsage(totals.files, totals.used_bytes)


def list_files(state: State, query: commands.ListFiles) -> Reply:
    """Return a page of the uploads and unremoved files of all chats to an operator, in order of id."""
    if not accounts.may_administer(state, query.actor):
        return Rejected("not-an-administrator", 0)
    rows = state.database.conn.execute(
        f"""
        SELECT file_id, chat_id, author, seq, size, {id_ahead_ms_of("file_id")} FROM files INDEXED BY unremoved_files
        WHERE NOT is_removed AND file_id > ? ORDER BY file_id LIMIT ?
        """,
        bounds_of(query.page),
    )
    return commands.StoredFiles(tuple(commands.StoredFile(*row) for row in rows))


HANDLERS: Final[Handlers] = {
    commands.BeginUpload: begin_upload,
    commands.PutChunk: put_chunk,
    commands.SendFiles: send_files,
    commands.CancelUpload: cancel_upload,
    commands.RemoveFiles: remove_files,
    commands.ExpireUploads: expire_uploads,
    commands.ReadChunk: read_chunk,
    commands.FindFileUsage: find_usage,
    commands.ListFiles: list_files,
}
