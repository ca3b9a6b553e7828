"""Sends a message with files: begins all uploads, puts their chunks, and posts the message.

A repeated send gets the stored response only if it names the same file ids. So the transaction ids of the uploads are
derived from the message's, and the repeat finds the same uploads, or the files that they have become. It puts their
chunks again, which completes them, or proves that the content is the same.

A send that fails cancels its uploads, while their stored responses remain. So the derived ids include the number of a
*round*, and a repeat passes over the rounds that earlier sends have spent. A rejected upload is final for the message's
transaction id, like any rejected write.

A request carries a *run* of consecutive chunks, which the node commits concurrently. A run that fails is tried again
from a single chunk, so only a failure to store that much ends the send.
"""

import hashlib
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, TypeAlias

from msgspec.structs import replace

from telegraft.impl.chat import commands
from telegraft.impl.client.callbacks import notify
from telegraft.impl.client.errors import (
    NotDone,
    OutcomeUnknown,
    RequestInvalid,
    RequestRejected,
    TelegraftError,
    Unsendable,
)
from telegraft.impl.client.files.file_sources import ChunkReader
from telegraft.impl.client.files.request_sizes import next_size_bytes, target_for
from telegraft.impl.client.requests import Request, request_of
from telegraft.impl.client.scheduling import Scheduler

MAX_CONCURRENT_SENDS = commands.MAX_UPLOADS // commands.MAX_FILES - 1
"""Of one user. This leaves room for a message from another program."""

MAX_ROUNDS = 1000

MAX_RUN_BYTES = 32 * commands.CHUNK_BYTES
"""The most that a send has in flight and in memory: a second of a user's default upload rate."""

RUN_WORK_FACTOR = 4
"""How many times its target a run may take. The node is silent meanwhile, and other uploads may share its links."""

CLEANUP_TIMEOUT_S = 3.0
"""The time for cancelling the uploads of a send. Those that remain expire."""

OnProgress: TypeAlias = Callable[[int, int], object]
"""Receives the number of bytes that were sent, and the size of all files together. May be an async function."""

SHORT_RUNS = 8
"""The runs that stay short after a first failure."""


class FileSender:
    """One call of ``send`` or ``reply`` with files."""

    def __init__(
        self,
        message: commands.SendFiles,
        files: Sequence[ChunkReader],
        on_progress: OnProgress | None,
        *,
        is_repeatable: bool,
        send: Callable[[Request, float | None], Awaitable[Any]],
        scheduler: Scheduler,
    ) -> None:
        """``message`` has no file ids yet. ``is_repeatable`` says that the program chose its transaction id.
        ``send`` makes a request with retries, within a timeout or the client's default."""
        self._message = message
        self._files = files
        self._on_progress = on_progress
        self._is_repeatable = is_repeatable
        self._send = send
        self._scheduler = scheduler
        self._file_ids: list[int] = []  # of this round
        self._unanswered: commands.BeginUpload | None = None
        self._vanished: list[tuple[int, ...]] = []  # the file ids of each round whose files no longer exist
        self._is_posting = False
        self._latency_s = math.inf  # of the quickest request
        self._run_bytes = commands.CHUNK_BYTES
        self._max_run_bytes = MAX_RUN_BYTES
        self._failed_runs = 0
        self._short_runs_left = math.inf

    async def run(self) -> commands.Posted:
        try:
            await self._upload()
            return await self._post()
        except GeneratorExit:  # the coroutine can no longer wait
            raise
        except BaseException as error:
            if isinstance(error, TelegraftError):
                error.txn_id = self._message.txn_id
            if not self._is_left_for_repeat(error):
                await self._cancel()
            raise

    def _is_left_for_repeat(self, error: BaseException) -> bool:
        """Return whether the message may be on its way, and the program knows its transaction id. Without its uploads
        it would be rejected, and every repeat would get that stored response."""
        if not self._is_posting:
            return False
        if isinstance(error, TelegraftError):
            return isinstance(error, OutcomeUnknown)
        return self._is_repeatable

    async def _execute(self, command: commands.Command, timeout_s: float | None = None) -> Any:
        # A rejected retry of a chunk is conclusive here, because the first attempt's effect no longer matters.
        request = request_of(command)._replace(has_txn_id=True, is_continuing=True)
        if isinstance(command, commands.PutChunk) and len(command.data) > commands.CHUNK_BYTES:
            request = request._replace(work_s=RUN_WORK_FACTOR * target_for(self._latency_s))

        began_s = self._scheduler.now()
        reply = await self._send(request, timeout_s)
        self._latency_s = min(self._latency_s, self._scheduler.now() - began_s)
        return reply

    def _derived_id(self, round_number: int, position: int) -> str:
        digest = hashlib.blake2b(self._message.txn_id.encode(), digest_size=16).hexdigest()
        return f"upload-{digest}-{round_number}-{position}"

    async def _upload(self) -> None:
        try:
            for round_number in range(MAX_ROUNDS):
                if await self._begin(round_number) and await self._put_chunks():
                    return
                await self._cancel()
        except RequestRejected as error:
            # An earlier send may have succeeded before the user lost access. Only the message's response shows that.
            has_begun = len(self._file_ids) == len(self._files)
            if has_begun and error.reply.reason in ("not-a-member", "unknown-chat"):
                return
            raise
        except OutcomeUnknown as error:
            detail = f"an upload did not finish, so the message was not sent: {error}"
            raise NotDone("timeout", detail, attempts=error.attempts, node=error.node) from error
        raise Unsendable(f"{MAX_ROUNDS} sends with this transaction id have failed: use a new one")

    async def _begin(self, round_number: int) -> bool:
        """Begin all uploads, so that a node has accepted every size. Return False if the round is spent."""
        message = self._message
        for position, file in enumerate(self._files):
            txn_id = self._derived_id(round_number, position)
            self._unanswered = commands.BeginUpload(message.actor, message.chat_id, txn_id, file.name, file.size)
            try:
                begun = await self._execute(self._unanswered)
            except NotDone, RequestInvalid:
                self._unanswered = None
                raise
            except RequestRejected as error:
                self._unanswered = None
                if _is_reuse(error):
                    return False
                raise
            self._file_ids.append(begun.file_id)
            self._unanswered = None
        return True

    async def _put_chunks(self) -> bool:
        """Put every chunk. Return False if the round is spent."""
        total_bytes = sum(file.size for file in self._files)
        sent_bytes = 0
        for file, file_id in zip(self._files, self._file_ids, strict=True):
            # An empty file has no chunks, but the way in which one is rejected shows whether its upload exists.
            remaining = range(math.ceil(max(file.size, 1) / commands.CHUNK_BYTES))
            while remaining:
                run = remaining[: self._run_bytes // commands.CHUNK_BYTES]
                data = b"".join(map(file.read, run))
                began_s = self._scheduler.now()
                try:
                    if not await self._put_run(file_id, run.start, data):
                        return False
                except (NotDone, OutcomeUnknown, RequestInvalid) as error:
                    if len(run) == 1:
                        raise
                    self._shorten_runs(len(run), error)
                    continue

                self._short_runs_left -= 1
                if not self._short_runs_left:
                    self._max_run_bytes = MAX_RUN_BYTES
                if len(data) == self._run_bytes:  # the end of a file says little about the link
                    taken_s = self._scheduler.now() - began_s
                    target_s = target_for(self._latency_s)
                    self._run_bytes = next_size_bytes(len(data), taken_s, self._max_run_bytes, target_s)
                remaining = remaining[len(run) :]
                for number in run:
                    sent_bytes += min(file.size - number * commands.CHUNK_BYTES, commands.CHUNK_BYTES)
                    await notify(self._on_progress, sent_bytes, total_bytes)
        return True

    def _shorten_runs(self, failed_chunks: int, error: TelegraftError) -> None:
        """Go on with one chunk, and stay below the size that has failed. A proxy may have any limit.

        Unless the run was refused, the cause may have been an outage. So longer runs are tried again, ever more rarely.
        """
        self._failed_runs += 1
        self._short_runs_left = math.inf if isinstance(error, RequestInvalid) else SHORT_RUNS**self._failed_runs
        self._max_run_bytes = failed_chunks // 2 * commands.CHUNK_BYTES
        self._run_bytes = commands.CHUNK_BYTES

    async def _put_run(self, file_id: int, number: int, data: bytes) -> bool:
        try:
            await self._execute(commands.PutChunk(self._message.actor, self._message.chat_id, file_id, number, data))
        except RequestRejected as error:
            match error.reply.reason:
                case "wrong-chunk" if not data:
                    return True
                case "no-such-file" if number == 0:
                    self._vanished.append(tuple(self._file_ids))
                    return False
                case "chunk-differs":
                    return False
            raise
        return True

    async def _post(self) -> commands.Posted:
        self._is_posting = True
        try:
            return await self._post_with(tuple(self._file_ids))
        except RequestRejected as error:
            if _is_reuse(error):
                await self._cancel()
                # An earlier send may have succeeded, with files that were deleted since.
                for file_ids in self._vanished:
                    with suppress(RequestRejected):
                        return await self._post_with(file_ids)
            raise

    async def _post_with(self, file_ids: tuple[int, ...]) -> commands.Posted:
        posted: commands.Posted = await self._execute(replace(self._message, file_ids=file_ids))
        return posted

    async def _cancel(self) -> None:
        """Try to cancel this round's uploads, also in a cancelled task. Files that were sent are unaffected."""
        deadline = self._scheduler.now() + CLEANUP_TIMEOUT_S
        with self._scheduler.shielded(), suppress(TelegraftError):
            if self._unanswered is not None:
                with suppress(RequestRejected, RequestInvalid):
                    begun = await self._execute(self._unanswered, CLEANUP_TIMEOUT_S)
                    self._file_ids.append(begun.file_id)
            for file_id in self._file_ids:
                cancel = commands.CancelUpload(self._message.actor, self._message.chat_id, file_id)
                with suppress(RequestRejected):
                    await self._execute(cancel, deadline - self._scheduler.now())
        self._file_ids = []


def _is_reuse(error: RequestRejected) -> bool:
    return error.reply.reason == "transaction-reused"
