"""Declares the commands that upload, send, read and remove files, and their limits."""

from typing import Final, TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Page, Route, declare
from telegraft.impl.chat.commands.traits import Access, Reads, Text

CHUNK_BYTES: Final = 65536
"""The length of every chunk of a file but the last."""

MAX_FILES: Final = 10
"""The most files in one message."""

MAX_UPLOADS: Final = 50
"""The most uploads of one user. A file is an *upload* until a message names it."""

UPLOAD_LIFETIME_MS: Final = 24 * 60 * 60 * 1000
"""The log time after which ``ExpireUploads`` drops an upload."""

STALE_UPLOAD_MS: Final = 10 * 60 * 1000
"""The log time after which an upload gives way to a new one, if its user has ``MAX_UPLOADS``."""

MAX_REMOVALS: Final = 100
"""The most files in one ``RemoveFiles``."""


@declare(
    8,
    replies.UploadBegun,
    Route("POST /v1/chats/{chat_id}/files", {"name": "name", "size": "size"}),
    access=Access.MEMBER,
    tokens=True,
    rules=(),
)
class BeginUpload(msgspec.Struct, frozen=True, array_like=True, tag=120):
    """Reserve an id and a share of the cluster's quota for a file of ``size`` bytes."""

    actor: int
    chat_id: int
    txn_id: str
    name: str
    size: int
    quota_bytes: int = 0  # set by the leader; 0 refuses the file
    proposed_id: int = 0


@declare(
    8,
    replies.Granted,
    Route("PUT /v1/chats/{chat_id}/files/{file_id}/chunks/{number}"),
    access=Access.MEMBER,
    tokens=True,
    rules=(),
)
class PutChunk(msgspec.Struct, frozen=True, array_like=True, tag=121):
    """Store one chunk of the calling user's upload. Chunks may arrive in any order, and more than once."""

    actor: int
    chat_id: int
    file_id: int
    number: int  # from 0
    data: bytes
    proposed_id: int = 0


@declare(
    8,
    replies.Posted,
    Route("PUT /v1/chats/{chat_id}/messages/{txn_id}", {"text": "text", "files": "file_ids"}, when=("about", 0)),
    Route(
        "PUT /v1/chats/{chat_id}/messages/{txn_id}",
        {"text": "text", "kind": "kind", "about": "about", "files": "file_ids"},
    ),
    access=Access.MEMBER,
    tokens=True,
    appends={"text": Text.WRITTEN, "reply": Text.WRITTEN},
    rules=(),
)
class SendFiles(msgspec.Struct, frozen=True, array_like=True, tag=122):
    """Send a text or a reply with complete uploads of the calling user."""

    actor: int
    chat_id: int
    txn_id: str
    text: str  # if empty, the message gets the names of the files, one per line
    file_ids: tuple[int, ...]
    about: int = 0  # the sequence number of the message to reply to; 0 for a text
    proposed_id: int = 0

    @property
    def kind(self) -> str:
        """The kind of the message."""
        return "reply" if self.about else "text"


@declare(
    8, replies.Granted, Route("DELETE /v1/chats/{chat_id}/files/{file_id}"), access=Access.MEMBER, tokens=True, rules=()
)
class CancelUpload(msgspec.Struct, frozen=True, array_like=True, tag=123):
    """Drop an upload of the calling user, if it exists."""

    actor: int
    chat_id: int
    file_id: int
    proposed_id: int = 0


@declare(8, replies.Done, Route("DELETE /v1/files?ids={file_ids}"), access=Access.SESSION, rules=())
class RemoveFiles(msgspec.Struct, frozen=True, array_like=True, tag=124):
    """Drop uploads, and erase the bytes of sent files, which their messages still list. Operators only."""

    actor: int
    file_ids: tuple[int, ...]
    proposed_id: int = 0


@declare(8, replies.Done | replies.DoneInPart, internal=True, access=Access.ANYONE, rules=(5,))
class ExpireUploads(msgspec.Struct, frozen=True, array_like=True, tag=125):
    """Drop the uploads that began at least ``UPLOAD_LIFETIME_MS`` ago; repeat while the reply is ``DoneInPart``."""

    proposed_id: int = 0


@declare(
    8,
    replies.Chunk,
    Route("GET /v1/chats/{chat_id}/files/{file_id}"),
    access=Access.MEMBER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ReadChunk(msgspec.Struct, frozen=True, array_like=True, tag=126):
    """Read one chunk of a file that a message of the chat has. Chunk 0 of an empty file is empty."""

    actor: int
    chat_id: int
    file_id: int
    number: int


@declare(8, replies.FileUsage, Route("GET /v1/files/usage"), access=Access.USER, tokens=True, reads=Reads.LOOKUP)
class FindFileUsage(msgspec.Struct, frozen=True, array_like=True, tag=127):
    """Look up how much of the cluster's quota is in use."""

    actor: int


@declare(
    8,
    replies.StoredFiles,
    Route("GET /v1/files{page}{options}"),
    access=Access.SESSION,
    reads=Reads.BOUNDED | Reads.PAGED | Reads.WITHOUT_MESSAGES,
)
class ListFiles(msgspec.Struct, frozen=True, array_like=True, tag=128):
    """List the uploads and files that use the cluster's quota. Operators only."""

    actor: int
    page: Page


FileTransaction: TypeAlias = BeginUpload | SendFiles
FileWrite: TypeAlias = PutChunk | CancelUpload | RemoveFiles | ExpireUploads
FileQuery: TypeAlias = ReadChunk | FindFileUsage | ListFiles
