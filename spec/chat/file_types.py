"""State, commands, queries and responses for files. ``telegraft.spec.chat.files`` defines their meaning.

``BeginUpload``, ``SendFiles`` and ``UploadBegun`` are defined in ``types``, beside the stored responses that hold them.
"""

from typing import NamedTuple, TypeAlias

from telegraft.spec.chat.types import BeginUpload as BeginUpload
from telegraft.spec.chat.types import Page
from telegraft.spec.chat.types import SendFiles as SendFiles
from telegraft.spec.chat.types import UploadBegun as UploadBegun

# --- contents of the state -------------------------------------------------------------------------------------


class File(NamedTuple):
    """A file as its message lists it."""

    file_id: int
    name: str
    size: int  # in bytes


class FileRecord(NamedTuple):
    """Everything that the state holds about an upload or a sent file."""

    file_id: int
    chat_id: int
    author: int
    name: str
    size: int
    begun_ms: int  # log time
    chunks: frozenset[tuple[int, bytes]] = frozenset()  # as (number, data)
    message_id: int = 0  # 0: it is an upload
    position: int = 0  # among the files of its message
    is_removed: bool = False  # by an administrator; then it has no chunks

    @property
    def is_upload(self) -> bool:
        return not self.message_id

    @property
    def listed(self) -> File:
        return File(self.file_id, self.name, self.size)


# --- commands and queries of clients ---------------------------------------------------------------------------


class PutChunk(NamedTuple):
    """Store one chunk of the actor's upload. Chunks are numbered from 0, and may arrive in any order."""

    actor: int
    chat_id: int
    file_id: int
    number: int
    data: bytes
    proposed_id: int = 0


class CancelUpload(NamedTuple):
    actor: int
    chat_id: int
    file_id: int
    proposed_id: int = 0


class RemoveFiles(NamedTuple):
    """Let an administrator free the space of uploads and sent files. Unknown ids are ignored."""

    actor: int
    file_ids: tuple[int, ...]
    proposed_id: int = 0


class ExpireUploads(NamedTuple):
    """Drop abandoned uploads. Only nodes issue this command."""

    proposed_id: int = 0


class ReadChunk(NamedTuple):
    """Query for one chunk of a sent file."""

    actor: int
    chat_id: int
    file_id: int
    number: int


class FindFileUsage(NamedTuple):
    """Query for the number and total size of the files that count against the quota."""

    actor: int


class ListFiles(NamedTuple):
    """An administrator's query for the files that count against the quota."""

    actor: int
    page: Page


FileWrite: TypeAlias = BeginUpload | PutChunk | SendFiles | CancelUpload | RemoveFiles | ExpireUploads
FileQuery: TypeAlias = ReadChunk | FindFileUsage | ListFiles
FileOnChat: TypeAlias = BeginUpload | PutChunk | SendFiles | CancelUpload | ReadChunk

FILE_ADMINISTRATION = (ListFiles, RemoveFiles, ExpireUploads)
"""The commands of this module that no API token may send."""


# --- replies ---------------------------------------------------------------------------------------------------


class Chunk(NamedTuple):
    file: File
    data: bytes
    as_of: int


class FileUsage(NamedTuple):
    files: int
    used_bytes: int


class StoredFile(NamedTuple):
    """A file as an administrator sees it: without its name, which only the chat's members may read."""

    file_id: int
    chat_id: int
    author: int
    seq: int  # of its message; 0: it is an upload
    size: int


class StoredFiles(NamedTuple):
    items: tuple[StoredFile, ...]  # ascending by file id


REASONS = (
    "too-many-uploads",
    "file-quota-full",
    "no-such-file",
    "wrong-chunk",
    "chunk-differs",
    "incomplete-file",
    "file-removed",
)
"""The reasons of ``Rejected`` that concern files."""

FileReply: TypeAlias = UploadBegun | Chunk | FileUsage | StoredFiles
