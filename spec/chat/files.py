"""The rules for files, which have the guarantees of the message that they are sent with.

A member begins an *upload*, stores its chunks, and then sends a text or reply that names it. Users may rely on this:

*An acknowledged message's files are whole.* A message is accepted only if every chunk of its files is stored, and a
stored chunk never changes. The chunks precede the message in the log, so they are as durable as it is. Every download
returns the bytes that the author uploaded, until the message is deleted or an administrator removes the file.

*Access follows the message.* Exactly those who can read a message now can read its files, with the same sessions and
tokens. Nobody can read an upload.

*A download confirms the leader once.* Its first ``ReadChunk`` is linearizable, so no download begins after a revocation
or a deletion was acknowledged. Each further chunk is a ``ReadChunk`` in the same session, on the state that the serving
node has applied by then, which is never older. A rejected chunk aborts the response before its announced length. So a
running download ends once its node applies the end of the session, the membership or the file, and a node that is cut
off may finish it. A request that resumes a download is a new download. The pages of an export follow the same rule.

*Deletion erases.* The command that erases a message's text, or deletes the message, also takes the names and bytes of
its files out of the state, and frees their quota. No later command brings them back. Erasing a user's texts, closing
the account and deleting the chat drop the uploads too.

*Space is bounded.* An upload reserves its whole size, so a full quota refuses only new uploads. A user has at most
``MAX_UPLOADS``, and they can be expired after ``UPLOAD_LIFETIME_MS``. An administrator can *remove* any file: its bytes
are erased, but its message still lists it.

A ``Message`` does not hold its files. Wherever it appears, it is shown with ``files_of(state, message_id)``, except as
a deleted item of a timeline. Names, like texts, are cleaned before they reach these rules, and are never empty.
"""

from typing import assert_never

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_rules.erasure import split_step, without_files
from telegraft.spec.chat.account_rules.sessions import may_administer
from telegraft.spec.chat.account_types import Done, DoneInPart, Reply, State
from telegraft.spec.chat.file_types import (
    BeginUpload,
    CancelUpload,
    Chunk,
    ExpireUploads,
    File,
    FileQuery,
    FileRecord,
    FileUsage,
    FileWrite,
    FindFileUsage,
    ListFiles,
    PutChunk,
    ReadChunk,
    RemoveFiles,
    SendFiles,
    StoredFile,
    StoredFiles,
    UploadBegun,
)
from telegraft.spec.chat.types import Rejected
from telegraft.spec.chat.user_views import Granted

CHUNK_BYTES = 64 * 1024
"""The length of every chunk of a file but the last."""

MAX_FILES = 10
"""Maximum number of files in one message."""

MAX_UPLOADS = 50
"""Maximum number of uploads per user."""

STALE_UPLOAD_MS = 10 * 60 * 1000
"""The age, in log time, from which an upload gives way to a new one of a user who has ``MAX_UPLOADS``."""

UPLOAD_LIFETIME_MS = 24 * 60 * 60 * 1000
"""The age, in log time, from which ``ExpireUploads`` drops an upload."""

MAX_REMOVALS = 100
"""Maximum number of ids in one ``RemoveFiles``."""


def write(state: State, command: FileWrite, step_limit: int = 0) -> tuple[State, Reply]:
    """Apply a write on files, and return the new state and the response. The caller has already checked the session."""
    match command:
        case BeginUpload() | SendFiles():
            return transact(state, command)
        case PutChunk():
            return put_chunk(state, command)
        case CancelUpload():
            return cancel_upload(state, command)
        case RemoveFiles():
            return remove_files(state, command)
        case ExpireUploads():
            return expire_uploads(state, step_limit)
        case _:
            assert_never(command)


def query(state: State, command: FileQuery) -> Reply:
    """Answer a query about files. The caller has already checked the session."""
    match command:
        case ReadChunk():
            return chat.reject_outsider(state.chat, command.actor, command.chat_id) or read_chunk(state, command)
        case FindFileUsage():
            return find_usage(state, command)
        case ListFiles():
            return list_files(state, command)
        case _:
            assert_never(command)


def files_of(state: State, message_id: int) -> tuple[File, ...]:
    """Return the files that a message lists, in the sender's order."""
    attached = [file for file in state.files if file.message_id == message_id]
    return tuple(file.listed for file in sorted(attached, key=lambda file: file.position))


# --- uploading and sending -------------------------------------------------------------------------------------


def transact(state: State, command: BeginUpload | SendFiles) -> tuple[State, Reply]:
    """Execute a member's write and store its response. A retry gets the stored response instead."""
    reply = chat.reply_to_retry(state.chat, command)
    if reply is not None:
        return state, reply

    new_id = chat.next_id(state.chat, command.proposed_id)
    rejection = chat.reject_outsider(state.chat, command.actor, command.chat_id)
    if rejection is not None:
        reply = rejection
    elif isinstance(command, BeginUpload):
        state, reply = begin_upload(state, new_id, command)
    else:
        state, reply = send_files(state, new_id, command)
    return state._replace(chat=chat.with_response(state.chat, command, reply)), reply


def begin_upload(state: State, new_id: int, command: BeginUpload) -> tuple[State, UploadBegun | Rejected]:
    """Reserve an id and space for a file. If the actor has too many uploads, a stale one makes room."""
    as_of = chat.chat_of(state.chat, command.chat_id).as_of
    uploads = [file for file in state.files if file.is_upload and file.author == command.actor]
    displaced = uploads[:1] if len(uploads) >= MAX_UPLOADS else []
    if any(age_ms(state, file) < STALE_UPLOAD_MS for file in displaced):
        return state, Rejected("too-many-uploads", as_of)

    free_bytes = min(command.quota_bytes, chat.ID_MAX) - usage_of(state).used_bytes
    if not command.quota_bytes or not 0 <= command.size <= free_bytes:
        return state, Rejected("file-quota-full", as_of)

    state = without_files(state, displaced)
    upload = FileRecord(new_id, command.chat_id, command.actor, command.name, command.size, state.chat.time_ms)
    state = state._replace(chat=state.chat._replace(last_id=new_id), files=(*state.files, upload))
    return state, UploadBegun(new_id, as_of)


def put_chunk(state: State, command: PutChunk) -> tuple[State, Reply]:
    """Store a chunk. Repeating it succeeds, even after the file was sent."""
    rejection = chat.reject_outsider(state.chat, command.actor, command.chat_id)
    if rejection is not None:
        return state, rejection

    as_of = chat.chat_of(state.chat, command.chat_id).as_of
    file = file_in(state, command.chat_id, command.file_id)
    if file is None or file.author != command.actor or file.is_removed:
        return state, Rejected("no-such-file", as_of)
    if not command.data or len(command.data) != chunk_length(file, command.number):
        return state, Rejected("wrong-chunk", as_of)
    if dict(file.chunks).get(command.number, command.data) != command.data:
        return state, Rejected("chunk-differs", as_of)

    chunks = file.chunks | {(command.number, command.data)}
    return with_file(state, file._replace(chunks=chunks)), Granted(as_of)


def send_files(state: State, new_id: int, command: SendFiles) -> tuple[State, chat.Reply]:
    """Append a text or reply with the actor's complete uploads. Without a text, it has their names, one per line."""
    subject = chat.chat_of(state.chat, command.chat_id)
    found = [file_in(state, command.chat_id, file_id) for file_id in dict.fromkeys(command.file_ids)]
    uploads = [file for file in found if file and file.is_upload and file.author == command.actor]

    text = command.text or "\n".join(file.name for file in uploads)
    posted, reply = chat.execute_on_chat(state.chat, subject, new_id, as_plain_message(command, text))
    if isinstance(reply, Rejected):
        return state, reply
    if len(uploads) != len(command.file_ids) or not 1 <= len(uploads) <= MAX_FILES:
        return state, Rejected("no-such-file", subject.as_of)
    if not all(is_whole(file) for file in uploads):
        return state, Rejected("incomplete-file", subject.as_of)

    for position, file in enumerate(uploads):
        state = with_file(state, file._replace(message_id=new_id, position=position))
    return state._replace(chat=posted), reply


def as_plain_message(command: SendFiles, text: str) -> chat.Send | chat.SendAbout:
    """Return the command that appends the same message without files."""
    if command.about:
        return chat.SendAbout(command.actor, command.chat_id, command.txn_id, "reply", command.about, text)
    return chat.Send(command.actor, command.chat_id, command.txn_id, text)


# --- freeing space ---------------------------------------------------------------------------------------------


def cancel_upload(state: State, command: CancelUpload) -> tuple[State, Reply]:
    """Drop the actor's upload. The response does not reveal whether another user has an upload with this id."""
    rejection = chat.reject_outsider(state.chat, command.actor, command.chat_id)
    if rejection is not None:
        return state, rejection

    as_of = chat.chat_of(state.chat, command.chat_id).as_of
    file = file_in(state, command.chat_id, command.file_id)
    if file is not None and not file.is_upload:
        return state, Rejected("not-allowed", as_of)
    if file is not None and file.author == command.actor:
        state = without_files(state, [file])
    return state, Granted(as_of)


def remove_files(state: State, command: RemoveFiles) -> tuple[State, Reply]:
    """Drop the named uploads, and erase the bytes of the named sent files."""
    if not may_administer(state, command.actor):
        return state, Rejected("not-an-administrator", 0)
    if len(command.file_ids) > MAX_REMOVALS:
        return state, Rejected("not-allowed", 0)

    named = [file for file in state.files if file.file_id in command.file_ids]
    for file in named:
        if file.is_upload:
            state = without_files(state, [file])
        else:
            state = with_file(state, file._replace(chunks=frozenset(), is_removed=True))
    return state, Done()


def expire_uploads(state: State, limit: int) -> tuple[State, Reply]:
    """Drop up to ``limit`` uploads whose lifetime has passed, oldest first."""
    due = [file for file in state.files if file.is_upload and age_ms(state, file) >= UPLOAD_LIFETIME_MS]
    step, rest = split_step(due, limit)
    return without_files(state, step), DoneInPart(0) if rest else Done()


def without_deleted(state: State) -> State:
    """Drop the files whose message is erased or gone. ``spec/chat/service.py`` does this as part of every command."""
    deleted = []
    for file in state.files:
        message = message_of(state, file)
        if not file.is_upload and (message is None or chat.is_deleted(message)):
            deleted.append(file)
    return without_files(state, deleted)


# --- queries ---------------------------------------------------------------------------------------------------


def read_chunk(state: State, command: ReadChunk) -> Chunk | Rejected:
    """Return a chunk of a sent file to a member. Number 0 of an empty file is empty, so every download begins alike."""
    as_of = chat.chat_of(state.chat, command.chat_id).as_of
    file = file_in(state, command.chat_id, command.file_id)
    if file is None or file.is_upload:
        return Rejected("no-such-file", as_of)
    if file.is_removed:
        return Rejected("file-removed", as_of)

    chunks = dict(file.chunks) if file.size else {0: b""}
    if command.number not in chunks:
        return Rejected("wrong-chunk", as_of)
    return Chunk(file.listed, chunks[command.number], as_of)


def find_usage(state: State, command: FindFileUsage) -> FileUsage | Rejected:
    if not chat.user_exists(state.chat, command.actor):
        return Rejected("unknown-user", len(state.chat.users))
    return usage_of(state)


def list_files(state: State, command: ListFiles) -> StoredFiles | Rejected:
    """Return a page of the uploads and the unremoved files of all chats."""
    if not may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)

    stored = {file.file_id: file for file in state.files if not file.is_removed}
    items = []
    for file_id in chat.page_of(stored, command.page):
        file = stored[file_id]
        message = message_of(state, file)
        items.append(StoredFile(file_id, file.chat_id, file.author, message.seq if message else 0, file.size))
    return StoredFiles(tuple(items))


# --- helpers ---------------------------------------------------------------------------------------------------


def file_in(state: State, chat_id: int, file_id: int) -> FileRecord | None:
    return next((file for file in state.files if (file.chat_id, file.file_id) == (chat_id, file_id)), None)


def message_of(state: State, file: FileRecord) -> chat.Message | None:
    messages = chat.chat_of(state.chat, file.chat_id).messages
    return next((message for message in messages if message.message_id == file.message_id), None)


def with_file(state: State, changed: FileRecord) -> State:
    """Return the state with this version of one of its files."""
    return state._replace(files=tuple(changed if file.file_id == changed.file_id else file for file in state.files))


def chunk_length(file: FileRecord, number: int) -> int:
    """Return the length that a chunk must have, or 0 if the file has no chunk with this number."""
    offset = number * CHUNK_BYTES
    if not 0 <= offset < file.size:
        return 0
    return min(file.size - offset, CHUNK_BYTES)


def is_whole(file: FileRecord) -> bool:
    return sum(len(data) for _, data in file.chunks) == file.size


def age_ms(state: State, file: FileRecord) -> int:
    return state.chat.time_ms - file.begun_ms


def usage_of(state: State) -> FileUsage:
    sizes = [file.size for file in state.files if not file.is_removed]
    return FileUsage(len(sizes), sum(sizes))
