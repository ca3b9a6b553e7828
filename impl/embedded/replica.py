"""Adapts a user's state machine to ``impl.node.state_machine.StateMachine``.

The user's state lives in memory, and is recovered from the newest snapshot plus the log. The replica adds the stored
responses, the log's time and version, and the outcomes that await their receipt (``impl.embedded.confirmation``).

Its methods may run on a worker thread while the event loop reads its attributes.
"""

from __future__ import annotations

import errno
import hashlib
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

from msgspec import msgpack

from impl.embedded.config import EmbeddedConfig
from impl.embedded.machine import Context, ReplayMismatch, ResultError, StateMachineError, takes_context
from impl.embedded.records import (
    FIRST_VERSION,
    Command,
    Outcome,
    Receipt,
    Request,
    Response,
    State,
    StateHash,
    Status,
    Unconfirmed,
    VersionedState,
    decode_entry,
    decode_state,
)
from impl.embedded.responses import StoredResponses, anonymous_caller, command_hash
from impl.embedded.values import (
    CODEC_ERRORS,
    MAX_DESCRIPTION_LENGTH,
    MAX_VALUE_BYTES,
    abbreviated,
    describe,
    fingerprint,
    serialize,
    short_hash,
    unordered_hash,
)
from impl.node import reasons
from impl.node.service import NotDone
from impl.node.state_machine import SnapshotAbandoned, StateDigest
from impl.raft.messages import NORMAL, Base, Entry
from impl.storage.disk import Disk
from impl.storage.errors import DiskFull
from impl.storage.safety_copies import set_state_aside
from telegraft.state_machine import Refused

MISMATCH_ADVICE = (
    "Either apply() has changed, or it is not deterministic. Run the previous code, or make the change depend on "
    "context.version; see `telegraft manual embedding/upgrades`"
)


class Answer(NamedTuple):
    """The result of a query, and the state that gave it."""

    data: bytes  # serialized, so that it shares nothing with the state
    error: Exception | None
    applied_index: int
    generation: int


class CapturedState(NamedTuple):
    """A replica's state at one index, for a snapshot or a comparison."""

    state: State
    user_digest: bytes | None
    is_unchecked_replay: bool
    mismatched_node: int  # this node's id if its state contradicts a receipt, or else 0

    @property
    def applied_index(self) -> int:
        return self.state.applied_index

    @property
    def data(self) -> bytes:
        return msgpack.encode(self.state)

    def digest(self, exported: bytes) -> StateDigest:
        """Return what replicas compare. Equal states and results may be serialized differently, as sets are. So only
        the outcomes of the commands and the user's own digest count, and the bytes are a hint."""
        state = self.state
        statuses = [(response.index, response.status) for response in state.responses.values()]
        compared: list[object] = [statuses, self.user_digest]
        if isinstance(state, VersionedState):
            outcomes = [command.outcome for command in state.unconfirmed]
            # A state that is known to be wrong agrees with no other, so two of them cannot outvote a right one.
            compared += [state.time_ms, state.version, outcomes, self.mismatched_node]

        value = hashlib.sha256(msgpack.encode(compared)).digest()
        if self.user_digest is None:
            return StateDigest(value, "outcomes", hint=exported)
        return StateDigest(value, "state_digest")

    def write_to(self, write: Callable[[bytes], object]) -> None:
        if self.is_unchecked_replay:  # it would replace the entries from which the previous code can recover
            raise SnapshotAbandoned("the results of the replayed commands are not checked yet")
        write(self.data)

    def close(self) -> None:
        pass


class Replica:
    """Applies each command once, and checks its outcome against the log's receipts."""

    uncommitted = 0

    def __init__(
        self,
        machine: Any,
        config: EmbeddedConfig,
        disk: Disk,
        snapshot: Iterable[bytes] | None,
        log_end: Base | Entry,
        logged_hash: StateHash | None = None,
    ) -> None:
        """Start from a snapshot, if there is one. ``log_end`` is the last entry in the data directory, and
        ``logged_hash`` the last hash there (``impl.embedded.state_hashes``)."""
        self.machine = machine
        self._takes_context = takes_context(machine)
        self._config = config
        self._disk = disk
        self._log_end = log_end
        self._logged_hash = logged_hash if config.check_results else None
        self.on_batch: list[Callable[[Sequence[Entry]], None]] = []
        """Observers of the entries that are about to be applied. They run on the state machine's thread."""

        # The replicated state, besides the user's.
        self.applied_index = 0
        self.is_versioned = False  # whether a ``Command`` was ever applied
        self.time_ms = 0
        self.version = FIRST_VERSION
        self.unconfirmed: list[Unconfirmed] = []
        self._responses = StoredResponses({}, 0)

        self.changed_index = 0  # of the last command that this process has passed to ``apply``
        self.replayed_index = 0  # of the last such command that was in the log at the start
        self.generation = 0  # counts the times that a snapshot has replaced the state
        self.mismatch = ""  # how the state contradicts a receipt
        self.differing_index = 0  # at which the replay has contradicted the logged hash
        self.has_unhashed_commands = False
        self.snapshot_bytes = 0  # of the user's state, when it was last serialized
        self._failure: StateMachineError | None = None
        if snapshot is not None:
            self.restore(snapshot)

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

        responses: list[Response | None] = []
        with self._fatal(lambda: f"apply log entry {self.applied_index + 1}"):
            for entry in entries:
                is_ours = entry.payload and entry.kind == NORMAL
                responses.append(self._apply_entry(entry) if is_ours else None)
                if self._logged_hash is not None and entry.index == self._logged_hash.entry_index:
                    self._check_state(self._logged_hash)
                self.applied_index = entry.index
        return responses

    def _apply_entry(self, entry: Entry) -> Response:
        record = decode_entry(entry.payload)
        is_replay = entry.index <= self._log_end.index and entry.term <= self._log_end.term
        if isinstance(record, Receipt):
            self._check_receipt(record)
            if self.mismatch and is_replay:
                raise self.mismatch_error()
            return Response("ok")

        if isinstance(record, Command):
            self._check_version(record.version, f"Log entry {entry.index}")
            self.is_versioned = True
            self.version = max(self.version, record.version)
            self.time_ms = max(self.time_ms, record.time_ms)

        response = self._responses.answer(record, entry.index)
        if response is None:
            self.changed_index = entry.index
            if is_replay:
                self.replayed_index = entry.index
            response = self._execute(record, entry.index)
            self._responses.add(record, response)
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
                value = serialize(result)
            except CODEC_ERRORS as error:
                status = "bad-result"
                value = str(error).encode(errors="replace")

        if isinstance(request, Command) and request.needs_receipt:
            outcome = Outcome(index, status, fingerprint(result) if status == "ok" else b"")
            self.unconfirmed.append(Unconfirmed(outcome, request.request_id, abbreviated(request.command)))
            self.has_unhashed_commands = True
        return Response(status, value, index, command_hash(request))

    # --- receipts ----------------------------------------------------------------------------------------------------

    def awaits_receipt(self, index: int) -> bool:
        """Return whether a command up to ``index`` is unconfirmed."""
        oldest = self.unconfirmed[:1]
        return bool(oldest) and oldest[0].outcome.entry_index <= index

    def _check_receipt(self, receipt: Receipt) -> None:
        """Compare outcomes with a receipt. If it repeats an earlier one, that one counts."""
        if receipt.state_hash is not None and receipt.state_hash.entry_index >= self.changed_index:
            self.has_unhashed_commands = False

        logged = {outcome.entry_index: outcome for outcome in receipt.outcomes}
        count = bisect_right(self.unconfirmed, max(logged, default=0), key=lambda command: command.outcome.entry_index)
        for command in self.unconfirmed[:count]:
            expected = logged[command.outcome.entry_index]
            if command.outcome != expected and self._config.check_results and not self.mismatch:
                self.mismatch = self._describe_mismatch(command, expected)
        del self.unconfirmed[:count]  # last, or the event loop could take a wrong outcome as confirmed

    def _describe_mismatch(self, command: Unconfirmed, expected: Outcome) -> str:
        stored = self._responses.by_id.get(command.request_id)
        value = stored.value if stored is not None else b""
        if command.outcome.status == "refused":
            here = f"refuses it ({value.decode(errors='replace')[:MAX_DESCRIPTION_LENGTH]})"
        elif command.outcome.status == "ok" and value:
            here = f"returns {describe(value)}"
        else:
            here = "accepts it"

        if expected.status == "refused":
            there = "refused it"
        elif command.outcome.status == "refused":
            there = "accepted it"
        else:
            there = "got another result"
        return (
            f"{name_of(command)} gives a different result: node {self._config.node_id} {here}, but the cluster {there}"
        )

    def mismatch_error(self) -> ReplayMismatch:
        return ReplayMismatch(f"The {self.mismatch}. {MISMATCH_ADVICE}")

    # --- hashes of the state -----------------------------------------------------------------------------------------

    def hash_state(self) -> StateHash | None:
        """Return a hash of the user's state, or None if that fails. Only a snapshot that is needed stops the node."""
        try:
            user_state, user_digest = self._serialize_state()
        except Exception:
            return None
        if user_digest is None:
            return StateHash(self.applied_index, is_of_digest=False, value=unordered_hash(user_state))
        return StateHash(self.applied_index, is_of_digest=True, value=short_hash(user_digest))

    def _check_state(self, logged: StateHash) -> None:
        if not self.changed_index:
            return  # the state comes from a snapshot, which newer code may encode differently
        own = self.hash_state()
        if own is not None and own.is_of_digest == logged.is_of_digest and own.value != logged.value:
            self.differing_index = logged.entry_index

    def is_unchecked_replay(self) -> bool:
        """Return whether the log may still contradict the commands that were replayed so far."""
        awaits_hash = self._logged_hash is not None and self.applied_index < self._logged_hash.entry_index
        return awaits_hash or self.awaits_receipt(self.replayed_index)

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

    def _serialize_state(self) -> tuple[bytes, bytes | None]:
        """Return the results of the user's ``snapshot`` and, if there is one, ``state_digest``."""
        user_state = bytes(memoryview(self.machine.snapshot()))  # rejects anything but a bytes-like object
        self.snapshot_bytes = len(user_state)
        state_digest = getattr(self.machine, "state_digest", None)
        user_digest = msgpack.encode(state_digest(), order="deterministic") if callable(state_digest) else None
        return user_state, user_digest

    def open_snapshot(self, *, verify: bool = False) -> CapturedState:
        with self._fatal(lambda: "take a snapshot"):
            user_state, user_digest = self._serialize_state()

        common = self.applied_index, self._responses.evicted_index, dict(self._responses.by_id), user_state
        state = State(*common)
        if self.is_versioned:
            state = VersionedState(*common, self.time_ms, self.version, self.unconfirmed.copy())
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
                state = VersionedState(*common, time_ms=0, version=FIRST_VERSION, unconfirmed=[])
            self._check_version(state.version, "The snapshot")
            self.machine.restore(state.user_state)

        self._responses = StoredResponses(state.responses, state.evicted_index)
        self.time_ms = state.time_ms
        self.version = state.version
        self.unconfirmed = state.unconfirmed
        self.mismatch = ""
        self.differing_index = 0
        self.snapshot_bytes = len(state.user_state)
        self.applied_index = state.applied_index

    def digest(self) -> str:
        return hashlib.blake2b(self.open_snapshot().data, digest_size=32).hexdigest()

    def commit(self) -> None:
        """Do nothing: the log and the snapshots are the only durable state."""

    def close(self) -> None:
        """Do nothing: the user owns the state machine."""


def name_of(command: Unconfirmed) -> str:
    """Return the words that identify a command in a message."""
    caller = anonymous_caller(command.request_id)
    origin = f"called on node {caller}" if caller else f"request_id {command.request_id!r}"
    position = f"log entry {command.outcome.entry_index}, {origin}"
    return f"command {describe(command.command)} ({position})"
