"""Endpoints that upload, download and remove files.

A file travels in chunks, each with a command or a query of its own. A transfer therefore outlasts a change of leader,
and ends once the caller loses access. It holds one chunk in memory, apart from those in the node's window for uploads
(``telegraft.impl.chat.chunk_window``). Chunks have their own quotas (``telegraft.impl.api.quotas``), so they never hold
up the caller's other requests.
"""

import hashlib
import math
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from functools import partial
from operator import attrgetter
from typing import Final

import structlog
import trio

from telegraft.impl.api import costs, error_mapping, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup, cut
from telegraft.impl.api.parameters import (
    AnyCaller,
    Caller,
    ChatId,
    ChunkNumber,
    ConsistencyParameter,
    FileId,
    FileIds,
    FileName,
    HasTxnHeader,
    HeaderTxnId,
    IdPage,
    RequestedRange,
    WantsSend,
)
from telegraft.impl.api.request_body import BodyStream
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.chat.chunk_window import Slot
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.chat.service import FileQuotas
from telegraft.impl.http import problems
from telegraft.impl.http.application import Receive, Response, Scope, Send
from telegraft.impl.http.downloads import ByteRange, describe_download
from telegraft.impl.http.header_formats import BINARY_MEDIA_TYPE, ID_MAX
from telegraft.impl.http.limits import CHUNK_TIMEOUT_S
from telegraft.impl.http.problems import Problem
from telegraft.impl.node.service import Consistency, NotDone, OutcomeUnknown

log = structlog.get_logger("telegraft.http")

STEP_RETRIES: Final = 10
"""How often one step of a transfer is tried again. That outlasts several elections, and takes less than a minute."""

_BEGIN_PROBLEMS = (problems.NOT_A_MEMBER, problems.FILE_TOO_LARGE, problems.FILE_QUOTA_FULL, problems.TOO_MANY_UPLOADS)


class FileEndpoints(EndpointGroup):
    @Operation("POST", "/v1/chats/{chat}/files", status=201, problems=_BEGIN_PROBLEMS)
    async def begin_upload(
        self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId, body: schemas.NewUpload
    ) -> schemas.Upload:
        """Begin an upload, and reserve its space. Then put its chunks, and list it in the `files` of a message."""
        self._check_size(body.size)
        command = commands.BeginUpload(actor, chat, txn_id, body.name, body.size)
        begun = await self._begin(self._execute(command, commands.UploadBegun))
        return schemas.upload(command, begun)

    async def _begin(self, request: Awaitable[commands.UploadBegun]) -> commands.UploadBegun:
        """Await the beginning of an upload. If it is refused on a low disk, name the quota that is in effect."""
        try:
            with self._context.chunk_window.timing_round_trip():
                return await request
        except Problem as problem:
            if problem.kind is not problems.FILE_QUOTA_FULL:
                raise
            quotas = await self._file_quotas("linearizable")
            if quotas.effective_bytes < quotas.configured_bytes:
                problem.detail = (
                    f"Low disk space has reduced the cluster's quota for files from {quotas.configured_bytes:,} to "
                    f"{quotas.effective_bytes:,} bytes (see GET /v1/files/usage). Delete messages with files, or ask "
                    "an administrator to free space or enlarge the disks."
                )
            raise

    async def _file_quotas(self, consistency: Consistency) -> FileQuotas:
        context = self._context
        if context.file_quotas is None:
            return FileQuotas(context.file_quota_bytes, context.file_quota_bytes)
        return await context.file_quotas(consistency)

    def _check_size(self, size: int) -> None:
        max_bytes = self._context.max_file_bytes
        if size > max_bytes:
            detail = (
                f"A file is limited to {max_bytes:,} bytes, this one has {size:,}. Compress or split it, or ask an "
                "administrator to raise the option max_file_mib."
            )
            raise Problem(problems.FILE_TOO_LARGE, detail, members={"limit_bytes": max_bytes})

    @Operation(
        "PUT",
        "/v1/chats/{chat}/files/{file}/chunks/{number}",
        problems=(problems.NOT_A_MEMBER, problems.CHUNK_DIFFERS),
        body_max_bytes=CHUNK_BYTES,
        body_timeout_s=CHUNK_TIMEOUT_S,
        too_large_advice="Split the file into chunks of that size, or send Content-Length.",
        cost=costs.UPLOAD,
    )
    async def put_chunk(
        self, actor: Caller, chat: ChatId, file_id: FileId, number: ChunkNumber, body: bytes | BodyStream
    ) -> schemas.Granted:
        """Store one chunk of an upload. Chunks may be sent in any order, to any node, and more than once.

        With `Content-Length`, the body may go on with the following chunks. If it then fails, some may be stored.
        """
        if isinstance(body, bytes):
            reply = await self._put_single(commands.PutChunk(actor, chat, file_id, number, body))
            return schemas.Granted(as_of=reply.as_of)

        self._turn.release()  # each chunk is admitted separately
        try:
            return schemas.Granted(as_of=await self._put_chunks(actor, chat, file_id, body, number))
        except NotDone as error:  # 503 would promise that the request had no effect
            raise OutcomeUnknown(f"not all chunks were stored ({error.detail})") from error

    async def _put_single(self, chunk: commands.PutChunk) -> commands.Granted:
        """Make one attempt to store a chunk. Its client loses little if it has to try another node."""
        window = self._context.chunk_window
        began_s = trio.current_time()
        slot = await window.enter(len(chunk.data), self._context.quotas.wait_s)
        self._request_timeout_s = max(self._request_timeout_s - (slot.start_s - began_s), 0)
        self._turn.release()  # from here on, the window limits the work in flight
        with window.holding(slot):
            return await self._execute(chunk, commands.Granted)

    @Operation("DELETE", "/v1/chats/{chat}/files/{file}", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def cancel_upload(self, actor: Caller, chat: ChatId, file_id: FileId) -> schemas.Granted:
        """Cancel one of the caller's uploads, and free its space. To delete a sent file, delete its message."""
        reply = await self._execute(commands.CancelUpload(actor, chat, file_id), commands.Granted)
        return schemas.Granted(as_of=reply.as_of)

    @Operation(
        "PUT",
        "/v1/chats/{chat}/uploads/{name:path}",
        status=201,
        problems=(*_BEGIN_PROBLEMS, problems.NO_SUCH_FILE, problems.CHUNK_DIFFERS),
        body_timeout_s=CHUNK_TIMEOUT_S,
        max_wait_s=CHUNK_TIMEOUT_S,
        cost=costs.UPLOAD,
    )
    async def upload_file(
        self,
        actor: Caller,
        chat: ChatId,
        name: FileName,
        txn_id: HeaderTxnId,
        may_be_retried: HasTxnHeader,
        sends: WantsSend,
        body: BodyStream,
    ) -> schemas.Upload | schemas.SentUpload:
        """Upload a whole file in one request, and with `send=true` also post it as a message.

        The request needs `Content-Length`. If it fails, its upload is canceled, unless it has an `Idempotency-Key`:
        then a retry completes the same upload.
        """
        self._check_size(body.size)
        self._turn.release()  # each step is admitted separately

        # The transaction id itself is left for the message.
        upload_txn_id = "upload-" + hashlib.sha256(txn_id.encode("ascii")).hexdigest()
        begin = commands.BeginUpload(actor, chat, upload_txn_id, name, body.size)
        begun = await self._begin(self._transfer_step(begin, commands.UploadBegun, costs.WRITE))
        upload = schemas.upload(begin, begun)

        try:
            if not sends:
                await self._put_chunks(actor, chat, begun.file_id, body)
                return upload
            posted = await self._put_and_send(commands.SendFiles(actor, chat, txn_id, "", (begun.file_id,)), body)
            return schemas.sent_upload(upload, posted)
        except Exception as error:
            # Attempts with one key share the upload, and another of them may be running or have succeeded.
            if not may_be_retried:
                await self._abandon(commands.CancelUpload(actor, chat, begun.file_id))
            if isinstance(error, NotDone):  # 503 would promise that the request had no effect
                raise OutcomeUnknown(f"the upload was begun but not finished ({error.detail})") from error
            raise

    async def _put_chunks(self, actor: int, chat: int, file_id: int, body: BodyStream, first: int = 0) -> int:
        """Store a body as the chunks from number ``first`` on, several at a time. Return the last one's ``as_of``.

        An error is raised only after the chunks in flight have ended, so that none is proposed after the response.
        """
        window = self._context.chunk_window
        numbers = range(first, first + math.ceil(body.size / CHUNK_BYTES))
        errors: list[Exception] = []
        reading = trio.CancelScope()
        as_of = 0

        async def put(chunk: commands.PutChunk, slot: Slot) -> None:
            nonlocal as_of
            try:
                with window.holding(slot):
                    reply = await self._execute_step(chunk, commands.Granted, nullcontext, STEP_RETRIES)
                if chunk.number == numbers[-1]:
                    as_of = reply.as_of
            except Exception as error:
                errors.append(error)
                reading.cancel()

        if numbers.stop > ID_MAX:
            raise Problem(problems.WRONG_CHUNK, "No file has that many chunks: they are numbered from 0.")
        try:
            async with trio.open_nursery() as nursery:
                try:
                    with reading:
                        number = first
                        while data := await body.read(CHUNK_BYTES):
                            slot = await self._admit_chunk(len(data))
                            nursery.start_soon(put, commands.PutChunk(actor, chat, file_id, number, data), slot)
                            number += 1
                except Exception as error:
                    errors.append(error)
            if errors:
                raise errors[0]
        finally:
            errors.clear()  # or they and this frame would refer to each other, and keep the body in memory
        return as_of

    async def _admit_chunk(self, size_bytes: int) -> Slot:
        """Wait for the caller's quota, and then for the window. The quota limits a user's share of its queue."""
        async with self._step(costs.UPLOAD, size_bytes // costs.BYTES_PER_UNIT, CHUNK_TIMEOUT_S):
            return await self._context.chunk_window.enter(size_bytes, CHUNK_TIMEOUT_S, is_streamed=True)

    async def _put_and_send(self, send: commands.SendFiles, body: BodyStream) -> commands.Posted:
        try:
            await self._put_chunks(send.actor, send.chat_id, send.file_ids[0], body)
        except Problem as problem:
            # An earlier attempt may have sent the file before the message was deleted or its author left. Then the
            # command below gets the stored response, and otherwise the same rejection.
            if problem.kind not in (problems.NO_SUCH_FILE, problems.NOT_A_MEMBER):
                raise
        return await self._transfer_step(send, commands.Posted, costs.MESSAGE)

    async def _abandon(self, cancel: commands.CancelUpload) -> None:
        """Try to free an upload's space now. If that fails, the upload expires."""
        with suppress(NotDone, OutcomeUnknown):
            await self._service.execute(cancel, timeout_s=self._context.request_timeout_s)

    def _transfer_step[Expected](
        self, command: commands.Command, expected: type[Expected], cost: costs.Cost
    ) -> Awaitable[Expected]:
        admit = partial(self._step, cost, timeout_s=CHUNK_TIMEOUT_S)
        return self._execute_step(command, expected, admit, STEP_RETRIES)

    @Operation(
        "GET",
        "/v1/chats/{chat}/files/{file}",
        problems=(problems.NOT_A_MEMBER, problems.FILE_REMOVED),
        media_type=BINARY_MEDIA_TYPE,
        cost=costs.DOWNLOAD,
    )
    async def download_file(
        self, actor: Caller, chat: ChatId, file_id: FileId, wanted: RequestedRange, consistency: ConsistencyParameter
    ) -> Response:
        """Download a file of a message.

        If the download fails partway, the connection is aborted. Continue at any node with `Range`.
        """
        query = partial(commands.ReadChunk, actor, chat, file_id)
        start = 0 if wanted is None else wanted.start
        try:
            first = await self._execute(query(start // CHUNK_BYTES), commands.Chunk, consistency)
        except Problem as problem:
            if problem.kind is not problems.WRONG_CHUNK:
                raise
            first = await self._execute(query(0), commands.Chunk, consistency)  # the 416 states the file's size

        def read(number: int) -> Awaitable[commands.Chunk]:
            return self._transfer_step(query(number), commands.Chunk, costs.DOWNLOAD)

        return _Download(first, wanted, read)

    @Operation("GET", "/v1/files/usage")
    async def file_usage(self, actor: Caller, consistency: ConsistencyParameter) -> schemas.FileUsage:
        """Get the space that the cluster's files take, and the limits."""
        usage = await self._execute(commands.FindFileUsage(actor), commands.FileUsage, consistency)
        quotas = await self._file_quotas(consistency)
        return schemas.FileUsage(
            files=usage.files,
            used_bytes=usage.used_bytes,
            quota_bytes=quotas.configured_bytes,
            max_file_bytes=self._context.max_file_bytes,
            effective_quota_bytes=quotas.effective_bytes,
        )

    @Operation("GET", "/v1/files", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def list_files(
        self, actor: AnyCaller, page: IdPage, consistency: ConsistencyParameter
    ) -> schemas.StoredFilePage:
        """List a page of all files and uploads, oldest first and without their names. Administrators only."""
        query = commands.ListFiles(actor, commands.Page(page.after, page.limit + 1))
        reply = await self._execute(query, commands.StoredFiles, consistency)
        shown, cursor = cut(reply.items, page, attrgetter("file_id"))
        items = tuple(map(schemas.stored_file, shown))
        return schemas.StoredFilePage(items=items, next=str(cursor) if cursor else None)

    @Operation("DELETE", "/v1/files", problems=(problems.NOT_AN_ADMINISTRATOR,), cost=costs.JOB)
    async def remove_files(self, actor: AnyCaller, file_ids: FileIds) -> schemas.Done:
        """Erase the bytes of files, and free their space. Their messages still list them. Administrators only."""
        return await self._done(commands.RemoveFiles(actor, file_ids))


class _Download(Response):
    """Streams a file. It reads the next chunk only when the connection has taken the last."""

    def __init__(
        self, first: commands.Chunk, wanted: ByteRange | None, read: Callable[[int], Awaitable[commands.Chunk]]
    ) -> None:
        status, headers, self._part = describe_download(first.file.name, first.file.size, wanted)
        super().__init__(status, headers)
        self._chunk = first
        self._read = read

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["method"] == "HEAD":
            await super().__call__(scope, receive, send)
            return

        await self.start(send)
        position, stop = self._part
        while True:
            offset = position % CHUNK_BYTES
            piece = self._chunk.data[offset : offset + stop - position]
            position += len(piece)
            await send({"type": "http.response.body", "body": piece, "more_body": position < stop})
            if position == stop:
                return

            try:
                self._chunk = await self._read(position // CHUNK_BYTES)
            except (Problem, NotDone) as error:
                why = error_mapping.problem_of(error).detail
                log.info("a file download is aborted", file_id=self._chunk.file.file_id, why=why)
                return  # the server aborts a response that is left unfinished
