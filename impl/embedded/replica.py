"""Adapts a user's state machine to ``telegraft.impl.node.state_machine.StateMachine``.

The user's state lives in memory, and is recovered from the newest snapshot plus the log. The replica adds the stored
responses, the log's time and version, and the outcomes that await their receipt
(``telegraft.impl.embedded.confirmation``).

Format 12 has hashed a ``frozendict`` in the order of insertion, which a restart may change. So until a log has the
rules of format 13, no hash of a value with a ``frozendict`` counts against a replica.

Its methods may run on a worker thread while the event loop reads its attributes.
"""

import errno
import hashlib
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import structlog
from msgspec import msgpack

from telegraft.impl.embedded.captured_state import CapturedState
from telegraft.impl.embedded.config import EmbeddedConfig
from telegraft.impl.embedded.machine import Context, ResultError, StateMachineError, takes_context
from telegraft.impl.embedded.mismatches import Mismatch, result_mismatch, snapshot_mismatch, state_mismatch
from telegraft.impl.embedded.recent_ids import RecentIds
from telegraft.impl.embedded.records import (
    FIRST_VERSION,
    AnyState,
    Command,
    Format13Command,
    Format13State,
    Outcome,
    Receipt,
    Request,
    Response,
    State,
    Status,
    Unconfirmed,
    VersionedState,
    decode_entry,
    decode_state,
)
from telegraft.impl.embedded.responses import StoredResponses, command_hash
from telegraft.impl.embedded.state_hashes import LoggedHash, StateHashes, has_mark, record_of
from telegraft.impl.embedded.values import (
    CODEC_ERRORS,
    MAX_VALUE_BYTES,
    abbreviated,
    canonical,
    describe,
    fingerprint,
    serialize,
)
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone
from telegraft.impl.raft.messages import NORMAL, Base, Entry
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.repair.safety_copies import set_state_aside
from telegraft.state_machine import Refused

MAX_QUICK_ADOPTION_IDS = 1000
"""The rules of format 13 begin with a pass over the stored responses, which runs on the event loop only this far."""

log = structlog.get_logger()


class Answer(NamedTuple):
    """The result of a query, and the state that gave it."""

    data: bytes  # serialized, so that it shares nothing with the state
    error: Exception | None
    applied_index: int
    generation: int


class Replica:
    """Applies each command once, and checks its outcome and the state against the log's receipts."""

    uncommitted = 0

    def __init__(
        self,
        machine: Any,
        config: EmbeddedConfig,
        disk: Disk,
        snapshot: Iterable[bytes] | None,
        log_end: Base | Entry,
        hashes: StateHashes | None = None,
    ) -> None:
        """Start from a snapshot, if there is one. ``log_end`` is the last entry in the data directory. A replica that
        reports to no leader has no ``hashes``, and checks only the hash that ``expect`` gives it."""
        self.machine = machine
        self._takes_context = takes_context(machine)
        self._config = config
        self._disk = disk
        self._log_end = log_end
        self._hashes = hashes
        self._expected_hash: LoggedHash | None = None
        self._expected_index = 0  # of its subject
        self.on_batch: list[Callable[[Sequence[Entry]], None]] = []
        """Observers of the entries that are about to be applied. They run on the state machine's thread."""

        # The replicated state, besides the user's.
        self.applied_index = 0
        self.is_versioned = False  # whether a ``Command`` was ever applied
        self.time_ms = 0
        self.version = FIRST_VERSION
        self.unconfirmed: list[Unconfirmed] = []
        self._responses = StoredResponses({}, 0, None)

        self.changed_index = 0  # of the last command that this process has passed to ``apply``
        self.replayed_index = 0  # of the last such command that was in the log at the start
        self.generation = 0  # counts the times that a snapshot has replaced the state
        self._restored_index = 0  # of the last snapshot that has done so
        self._unstable_hashes: dict[int, bytes] = {}  # of unconfirmed results that depend on an order, by index
        self.mismatch: Mismatch | None = None
        self._failure: StateMachineError | None = None
        if snapshot is not None:
            self.restore(snapshot)

    @property
    def is_format_13(self) -> bool:
        """Whether a ``Format13Command`` was ever applied."""
        return self._responses.recent is not None

    @contextmanager
    def _fatal(self, action: Callable[[], str]) -> Iterator[None]:
        """Wrap a call to the user's state machine: if it raises, the state may be half changed, so raise
        ``StateMachineError`` now and on every later use."""
        if self._failure is not None:
            raise self._failure
        try:
            yield
        except StateMachineError as error:
            self._failure = error
            raise
        except Exception as error:
            self._failure = StateMachineError(f"Cannot {action()}: {error!r}. Fix the cause and restart the node")
            raise self._failure from error

    # --- entries -----------------------------------------------------------------------------------------------------

    def apply(self, entries: Sequence[Entry], *, commit: bool) -> list[Response | None]:
        for observe in self.on_batch:
            observe(entries)

        records = [record_of(entry) for entry in entries]
        indexes_to_hash = StateHashes.indexes_to_hash(entries, records)
        responses: list[Response | None] = []
        with self._fatal(lambda: f"apply log entry {self.applied_index + 1}"):
            for entry, record in zip(entries, records, strict=True):
                is_ours = entry.payload and entry.kind == NORMAL
                responses.append(self._apply_entry(entry, record or decode_entry(entry.payload)) if is_ours else None)
                if entry.index <= self._expected_index:
                    self._check_replay(entry.index)
                elif self._hashes is not None and entry.index in indexes_to_hash:
                    with self._fatal(lambda: "compute state_digest()"):
                        self._hashes.take(entry.index, self.machine.state_digest, is_format_13=self.is_format_13)
                self.applied_index = entry.index
        return responses

    def is_quick(self, entries: Sequence[Entry]) -> bool:
        """Return whether applying these entries is known to take no slow pass over the state."""
        is_slow_to_adopt = not self.is_format_13 and len(self._responses.by_id) > MAX_QUICK_ADOPTION_IDS
        if is_slow_to_adopt and any(isinstance(record_of(entry), Format13Command) for entry in entries):
            return False
        if self._hashes is None or self._hashes.is_quick:
            return True
        return self.applied_index >= self._expected_index and not has_mark(entries)

    def _apply_entry(self, entry: Entry, record: Request | Receipt) -> Response:
        is_replay = entry.index <= self._log_end.index and entry.term <= self._log_end.term
        if isinstance(record, Receipt):
            self._check_receipt(record)
            if self.mismatch and is_replay:
                raise self.mismatch.error()
            return Response("ok")

        if isinstance(record, Command):
            self._check_version(record.version, f"Log entry {entry.index}")
            self.is_versioned = True
            self.version = max(self.version, record.version)
            self.time_ms = max(self.time_ms, record.time_ms)
        if isinstance(record, Format13Command) and not self.is_format_13:
            self._responses.keep_recent_ids(self.time_ms)

        response = self._responses.answer(record, entry.index, self.time_ms)
        if response is None:
            self.changed_index = entry.index
            if is_replay:
                self.replayed_index = entry.index
            response = self._execute(record, entry.index)
            self._responses.add(record, response, self.time_ms)
        return response

    def _check_version(self, version: int, source: str) -> None:
        if version > self._config.version:
            raise StateMachineError(
                f"{source} was written under version {version} of the state machine, and this node runs version "
                f"{self._config.version}. Run the newer code, with version={version}"
            )

    def _execute(self, request: Request, index: int) -> Response:
        """Pass a new command to the user's ``apply``."""
        arguments = [msgpack.decode(request.command)]
        if self._takes_context:
            arguments.append(Context(index, self.time_ms, self.version))

        status: Status = "ok"
        try:
            result = self.machine.apply(*arguments)
        except Refused as refusal:
            status = "refused"
            value = str(refusal).encode(errors="replace")[:MAX_VALUE_BYTES]
        except Exception as error:
            raise StateMachineError(
                f"Cannot apply log entry {index}: {error!r}. Its command is {describe(request.command)}. Fix the cause "
                "and restart the node"
            ) from error
        else:
            try:
                value = serialize(result, limits_depth=self.is_format_13)
            except CODEC_ERRORS as error:
                status = "bad-result"
                value = str(error).encode(errors="replace")

        if isinstance(request, Command) and request.needs_receipt:
            outcome = Outcome(index, status, self._hash_result(result, index) if status == "ok" else b"")
            self.unconfirmed.append(Unconfirmed(outcome, request.request_id, abbreviated(request.command)))
        return Response(status, value, index, command_hash(request))

    def _hash_result(self, result: Any, index: int) -> bytes:
        """Hash a result as every member does, because no command is acknowledged unless a quorum agrees."""
        encoded = canonical(result, sorts_frozendicts=self.is_format_13)
        if encoded.has_frozendict and not self.is_format_13:
            self._unstable_hashes[index] = encoded.fingerprint
        return encoded.fingerprint

    # --- receipts ----------------------------------------------------------------------------------------------------

    def awaits_receipt(self, index: int) -> bool:
        """Return whether a command up to ``index`` is unconfirmed."""
        oldest = self.unconfirmed[:1]
        return bool(oldest) and oldest[0].outcome.entry_index <= index

    def comparable(self, outcome: Outcome) -> Outcome:
        """Return another member's outcome, with this replica's hash if the two may differ for equal results."""
        own_hash = self._unstable_hashes.get(outcome.entry_index)
        return outcome if own_hash is None else outcome._replace(result_hash=own_hash)

    def _check_receipt(self, receipt: Receipt) -> None:
        """Compare outcomes and hashes with a receipt. If it repeats an earlier one, that one counts."""
        count = self._check_outcomes(receipt.outcomes)
        confirmed = receipt.confirmed_hash
        if confirmed is not None and self._hashes is not None:
            if self._hashes.contradicts(confirmed) and self._config.check_results and not self.mismatch:
                self.mismatch = state_mismatch(self._config.node_id, confirmed.entry_index)
            self._hashes.note_confirmed(confirmed.entry_index)
        del self.unconfirmed[:count]  # last, or the event loop could take a wrong outcome as confirmed

    def _check_outcomes(self, outcomes: Sequence[Outcome]) -> int:
        """Compare logged outcomes with this replica's, and return the number of unconfirmed commands up to the last."""
        logged = {outcome.entry_index: outcome for outcome in outcomes}
        count = bisect_right(self.unconfirmed, max(logged, default=0), key=lambda command: command.outcome.entry_index)
        for command in self.unconfirmed[:count]:
            index = command.outcome.entry_index
            expected = self.comparable(logged.get(index, command.outcome))
            self._unstable_hashes.pop(index, None)
            if command.outcome != expected and self._config.check_results and not self.mismatch:
                stored = self._responses.by_id.get(command.request_id)
                value = stored.value if stored is not None else b""
                self.mismatch = result_mismatch(self._config.node_id, command, value, expected)
        return count

    # --- hashes of the state -----------------------------------------------------------------------------------------

    def expect(self, logged: LoggedHash | None) -> None:
        """Before the replay, take note of the last confirmed hash in the log (``impl/embedded/state_hashes.py``)."""
        if logged is not None and self._config.check_results:
            self._expected_hash = logged
            self._expected_index = logged.state_hash.entry_index

    def _check_replay(self, index: int) -> None:
        """Raise ``ReplayMismatch`` if the expected hash is that of another state after this entry."""
        if self._expected_hash is None or index < self._expected_index:
            return
        if self.changed_index <= self._restored_index:
            return  # no command was replayed, and ``restore`` has checked the state if its snapshot has a hash
        with self._fatal(lambda: "compute state_digest()"):
            is_same = self._expected_hash.is_of(self.machine.state_digest(), is_format_13=self.is_format_13)
        if not is_same:
            self._check_outcomes(self._expected_hash.outcomes)  # a result that differs names its command
            self.mismatch = self.mismatch or state_mismatch(self._config.node_id, index)
            raise self.mismatch.error()

    def awaits_hash(self) -> bool:
        """Return whether commands were replayed, and the hash that covers them is yet to be reached."""
        return self.replayed_index > 0 and self.applied_index < self._expected_index

    def is_unchecked_replay(self) -> bool:
        """Return whether the log may still contradict the commands that were replayed so far."""
        return self.applied_index < self._expected_index or self.awaits_receipt(self.replayed_index)

    # --- queries and snapshots ---------------------------------------------------------------------------------------

    def query(self, query: Any) -> Answer:
        try:
            return Answer(self._serialized_answer(query), None, self.applied_index, self.generation)
        except Exception as error:
            return Answer(b"", error, self.applied_index, self.generation)

    def _serialized_answer(self, query: Any) -> bytes:
        if self._failure is not None:
            raise NotDone(reasons.STOPPED, "The node is stopping because its state machine failed")
        result = self.machine.query(query)
        try:
            return serialize(result, float("inf"))
        except CODEC_ERRORS as error:
            raise ResultError(f"Cannot return the result of the query: {error}") from None

    def open_snapshot(self, *, verify: bool = False) -> CapturedState:
        with self._fatal(lambda: "take a snapshot"):
            user_state = bytes(memoryview(self.machine.snapshot()))  # rejects anything but a bytes-like object
        with self._fatal(lambda: "compute state_digest()"):
            user_digest = canonical(self.machine.state_digest())

        common = self.applied_index, self._responses.evicted_index, dict(self._responses.by_id), user_state
        versioned = *common, self.time_ms, self.version, self.unconfirmed.copy()
        digest_hash = user_digest.fingerprint
        state: AnyState
        if self._responses.recent is not None:
            state = Format13State(*versioned, digest_hash, self._responses.recent.capture())
        elif self.is_versioned:
            state = VersionedState(*versioned, digest_hash)
        else:
            state = State(*common, digest_hash)
        return CapturedState(
            state,
            user_digest,
            is_unchecked_replay=self.is_unchecked_replay(),
            mismatched_node=self._config.node_id if self.mismatch else 0,
        )

    def rebuild(self, blocks: Iterable[bytes]) -> None:
        with self._fatal(lambda: "take a snapshot"):
            user_state = bytes(self.machine.snapshot())
        try:
            set_state_aside(self._disk, self._config.data_dir, user_state)
        except DiskFull as error:
            raise OSError(errno.ENOSPC, str(error)) from error  # the node waits for space
        self.restore(blocks)

    def restore(self, blocks: Iterable[bytes]) -> None:
        data = b"".join(blocks)
        self.generation += 1  # first, so that no answer from the old state counts as confirmed
        with self._fatal(lambda: "restore a snapshot"):
            state = decode_state(data)
            self.is_versioned = isinstance(state, VersionedState)
            if not isinstance(state, VersionedState):
                common = state.applied_index, state.evicted_index, state.responses, state.user_state
                state = VersionedState(
                    *common, time_ms=0, version=FIRST_VERSION, unconfirmed=[], digest_hash=state.digest_hash
                )
            self._check_version(state.version, "The snapshot")
            self.machine.restore(state.user_state)
        with self._fatal(lambda: "compute state_digest()"):
            self._check_restored(state)

        recent = RecentIds(state.recent_ids) if isinstance(state, Format13State) else None
        self._responses = StoredResponses(state.responses, state.evicted_index, recent)
        self._unstable_hashes.clear()
        self.time_ms = state.time_ms
        self.version = state.version
        self.unconfirmed = state.unconfirmed
        if self._hashes is not None:
            self._hashes.note_restored()
        self.mismatch = None
        self._restored_index = state.applied_index
        self.applied_index = state.applied_index

    def _check_restored(self, state: VersionedState) -> None:
        """Raise ``ReplayMismatch`` unless the user's state is the one of which the snapshot was taken."""
        if not state.digest_hash or fingerprint(self.machine.state_digest()) == state.digest_hash:
            return
        if self._config.check_results:
            raise snapshot_mismatch(self._config.node_id, state.applied_index)
        log.warning(
            "the restored state has another state_digest() than its snapshot, which check_results=False accepts",
            index=state.applied_index,
            do="if this is intended, take a backup on this node. Otherwise kill the process, because leaving the "
            "node's block can take a snapshot, which makes the loss permanent",
        )

    def digest(self) -> str:
        return hashlib.blake2b(self.open_snapshot().data, digest_size=32).hexdigest()

    def commit(self) -> None:
        """Do nothing: the log and the snapshots are the only durable state."""

    def close(self) -> None:
        """Do nothing: the user owns the state machine."""
