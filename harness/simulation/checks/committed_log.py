"""Replays the committed log through the specification, and compares every node with the result.

A simulation sees each entry as it is applied, so there is no order to search for. The specification's states are
immutable and share their parts, so the state at every index is kept for the checks of responses.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import chain
from typing import Any, NamedTuple

from harness.simulation.cluster.machines import DATA_DIR, NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Event, Journal
from impl.chat.commands import WriteInSteps, in_session, rules_version_of
from impl.chat.state_machine import writes_of
from impl.raft import Core
from impl.raft.events import Effects
from impl.raft.messages import NORMAL, Entry
from impl.storage.recovery import read_extent
from model_checks.conformance.chat_lockstep import LogicalState, implemented_state, specified_state, to_spec
from spec import chat
from spec.chat import accounts
from spec.chat.account_types import InSession, State

MAX_TEXT_CHARACTERS = 160
MAX_VALUE_CHARACTERS = 60

_LONG_NUMBER = re.compile(r"\b[0-9]{6,}([0-9]{5})\b")
_LONG_WORD = re.compile(r"([\w$=,+-]{4})[\w$=,+-]{20,}([\w-]{4})")


class CommittedWrite(NamedTuple):
    """One command of the log, in the specification's types."""

    log_index: int
    position: int  # among all commands
    session_id: int
    command: Any
    reply: Any
    proposed_s: float
    step_limit: int = 0
    rules_version: int = 0

    def __str__(self) -> str:
        return f"{name_of(self.command)} (entry {self.log_index})"


def name_of(command: Any) -> str:
    """Return a command's type and, if it has one, its transaction id."""
    txn_id = getattr(command, "txn_id", None)
    return type(command).__name__ + (f" {shortened(txn_id)}" if isinstance(txn_id, str) else "")


def shortened(value: object, limit: int = MAX_TEXT_CHARACTERS) -> str:
    """Return a value as text for a report, with ids and secrets abbreviated."""
    text = _LONG_WORD.sub(r"\1..\2", _LONG_NUMBER.sub(r"#\1", str(value)))
    return text if len(text) <= limit else text[:limit] + "..."


def _parts(value: Any) -> dict[Any, Any]:
    if isinstance(value, tuple | list):
        return dict(zip(getattr(value, "_fields", range(len(value))), value, strict=True))
    return value if isinstance(value, dict) else {}


def _path_to_difference(found: Any, wanted: Any) -> tuple[Any, ...]:
    ours, theirs = (_parts(found), _parts(wanted)) if type(found) is type(wanted) else ({}, {})
    for key in (*theirs, *ours):
        if ours.get(key) != theirs.get(key):
            return key, *_path_to_difference(ours.get(key), theirs.get(key))
    return ()


def _value_at(path: tuple[Any, ...], value: Any) -> str:
    for key in path:
        value = _parts(value).get(key, "absent")
    return shortened(sorted(value) if isinstance(value, frozenset) else value, MAX_VALUE_CHARACTERS)


def outcome_of(answer: Any) -> str:
    """Return "success" or the name of the error in a reply or an HTTP response."""
    error = _parts(answer).get("reason") or _parts(answer).get("type")
    return f"the error {error.rpartition(':')[2]}" if error else "success"


def contrast(found: Any, wanted: Any) -> tuple[str, Callable[[Any], str]]:
    """Describe the first difference of two unequal values. Also return a function that shows that part of a value."""
    show: Callable[[Any], str] = outcome_of
    label = ""
    if outcome_of(found) == outcome_of(wanted):
        path = _path_to_difference(found, wanted)
        show, label = partial(_value_at, path), ".".join(map(str, path)) + " = " * bool(path)
    return f"{label}{show(found)}, but the specification requires {show(wanted)}", show


def execute(
    state: State, session_id: int, command: Any, step_limit: int = 0, rules_version: int = 0
) -> tuple[State, Any]:
    """Run a command on the specification. Return the new state, and the reply as the caller sees it."""
    command = InSession(session_id, command) if session_id else command
    state, reply = accounts.apply(state, command, step_limit, rules_version)
    return state, accounts.visible_reply(state, command, reply)


def entries_between(process: NodeProcess, first: int, last: int) -> list[Entry]:
    """Return the entries from ``first`` to ``last`` that a node's log holds, in memory or on disk."""
    raft, entries = process.node.raft, []
    log, wal = raft.driver.core.log, raft.persistence._wal
    first = max(first, log.base.index + 1)
    for extent in wal._segments.extents(first, min(last, log.evicted)):
        entries += read_extent(process.machine.disk, DATA_DIR, wal._seed, extent)
    return [*(entry for entry in entries if first <= entry.index <= min(last, log.evicted)), *log.slice(first, last)]


class CommittedLog:
    """The entries that any node has applied. Without ``is_specified``, nodes are compared only with each other."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal, *, is_specified: bool = True) -> None:
        self.is_specified = is_specified
        self.entries: list[Entry] = []
        self.writes: list[CommittedWrite] = []
        self.states = [accounts.initial()]
        """The specification's state at each index, from 0, without the stored responses of commands on a chat."""
        self.on_write: list[Callable[[CommittedWrite], None]] = []
        """Observers of each command, when the first node applies it."""
        self.requests_for: Callable[[Sequence[CommittedWrite]], Sequence[Event]] = lambda _: ()
        """Returns the clients' requests for some commands, as evidence."""
        self._cluster, self._journal = cluster, journal
        self._replies: dict[int, tuple[int, Any]] = {}  # by index: the first node to apply it, and its reply
        self._specified_replies: dict[int, Any] = {}
        self._responses: dict[object, tuple[chat.StoredResponse, ...]] = {}  # by scope; one at most
        self._proposed_s: dict[tuple[int, int], float] = {}  # by index and term
        self._positions: dict[NodeProcess, tuple[int, int]] = {}  # the last index, and the snapshots restored by then
        cluster.on_start.append(self._observe)

    @property
    def last_index(self) -> int:
        return len(self.entries)

    def explain(
        self, found: Any, wanted: Any, index: int, answer: Callable[[State], Any], chat_id: object = 0
    ) -> tuple[str, list[CommittedWrite]]:
        """Describe how ``found`` differs from the specification's ``answer`` at an index, which is ``wanted``.

        Also return the write, if any, that last changed that part of the answer; in a batch, one to ``chat_id``.
        """
        text, show = contrast(found, wanted)
        while index and show(answer(self.states[index - 1])) == show(answer(self.states[index])):
            index -= 1
        causes = self.writes_at(index, chat_id)[:1]
        return text + "".join(f" after {cause}" for cause in causes), causes

    def writes_at(self, index: int, chat_id: object = 0) -> list[CommittedWrite]:
        """Return the commands of an entry; only those to the given chat if it has any."""
        writes = [write for write in self.writes if write.log_index == index]
        return [one for one in writes if str(getattr(one.command, "chat_id", "")) == str(chat_id)] or writes

    def _fail(self, name: str, node_id: int, step: str, detail: str, writes: Sequence[CommittedWrite]) -> None:
        last = Event(self._cluster.clock.now, "node", f"node {node_id} {step}", (node_id,))
        self._journal.fail(name, f"node {node_id} {detail}", (*self.requests_for(writes), last))

    def _observe(self, process: NodeProcess) -> None:
        raft = process.node.raft
        raft.on_applied.append(partial(self._check_applied, process))
        raft.driver.on_step.append(self._note_proposals)
        self._positions[process] = (applied := raft.machine.applied_index), 0
        if applied > self.last_index:  # a shutdown can interrupt a batch after it was applied, and commits it
            for entry in entries_between(process, self.last_index + 1, applied):
                self._append(entry)

    def _note_proposals(self, _core: Core, _event: object, effects: Effects) -> None:
        for accepted in effects.accepted:
            self._proposed_s[accepted.index, accepted.term] = self._cluster.clock.now

    def _check_applied(self, process: NodeProcess, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        if process.has_ended or self._journal.failure:
            return
        last, restored_before = self._positions[process]
        restored = process.node.raft.applier.statistics().restored
        for entry, reply in zip(entries, replies, strict=True):
            fail, applies = partial(self._fail_at, process.node_id, entry.index), f"applies entry {entry.index}"
            if not last < entry.index <= (self.last_index if restored > restored_before else last) + 1:
                fail("apply-order", f"{applies} after entry {last}, but must apply each entry once and in order")
                return
            last, restored_before = entry.index, restored
            if entry.index > self.last_index:
                self._append(entry)
            first, first_reply = self._replies.setdefault(entry.index, (process.node_id, reply))
            if entry != self.entries[entry.index - 1]:
                fail("state-machine-safety", f"{applies}, but node {first} applied another at that index")
            elif reply != first_reply:
                detail = f"{applies} with the reply {shortened(reply)}, but node {first} with {shortened(first_reply)}"
                fail("equal-replies", detail)
            elif writes := self._specified_replies.pop(entry.index, None):
                replies_of_batch = map(to_spec, reply if type(reply) is tuple else (reply,))
                for write, found in zip(writes, replies_of_batch, strict=True):
                    if type(found) is not type(write.reply) or found != write.reply:
                        self._fail_reply(process.node_id, write, found)
        self._positions[process] = last, restored

    def _fail_at(self, node_id: int, index: int, name: str, detail: str) -> None:
        self._fail(name, node_id, f"applies entry {index}", detail, self.writes_at(index)[:2])

    def _fail_reply(self, node_id: int, write: CommittedWrite, found: Any) -> None:
        def answer(state: State) -> Any:
            return execute(state, write.session_id, write.command, write.step_limit, write.rules_version)[1]

        def scope(one: CommittedWrite) -> list[Any]:
            return [getattr(one.command, name, None) for name in ("txn_id", "chat_id", "actor", "username")]

        txn_id, chat_id, *_ = scope(write)
        if causes := [one for one in self.writes[: write.position] if txn_id and scope(one) == scope(write)][:1]:
            text = f"{contrast(found, write.reply)[0]}, because entry {causes[0].log_index} has the same transaction id"
        else:
            text, causes = self.explain(found, write.reply, write.log_index - 1, answer, chat_id)
        step = f"applies entry {write.log_index}"
        self._fail("specified-reply", node_id, step, f"answers {write} with {text}", [*causes, write])

    def _append(self, entry: Entry) -> None:
        state, writes = self.states[-1], list[CommittedWrite]()
        if self.is_specified and entry.kind == NORMAL and entry.payload:
            batch, proposed_s = writes_of(entry), self._proposed_s[entry.index, entry.term]
            if batch.proposed_id <= state.chat.last_id:  # its ids could carry into the group bits
                self._journal.fail("stamp-order", f"the stamp of entry {entry.index} is not above all earlier ids")
            for wrapped in batch.commands:
                session_id, plain = in_session(wrapped)
                command = to_spec(plain)._replace(proposed_id=batch.proposed_id)
                limit = wrapped.step_limit if isinstance(wrapped, WriteInSteps) else 0
                options = limit, rules_version_of(wrapped)
                state, reply = self._execute(state, session_id, command, *options)
                position = len(self.writes) + len(writes)
                writes.append(CommittedWrite(entry.index, position, session_id, command, reply, proposed_s, *options))
        self.entries.append(entry)
        self.states.append(state)
        self.writes += writes
        self._specified_replies[entry.index] = writes
        for write in writes:
            for observe in self.on_write:
                observe(write)

    def _execute(self, state: State, session_id: int, command: Any, *options: int) -> tuple[State, Any]:
        """Run a write. The specification scans all stored responses, so it gets only the one that can concern it."""
        if not isinstance(command, chat.WriteOnChat):
            return execute(state, session_id, command, *options)
        scope, others = chat.scope_of(command), state.chat.responses
        state = _with_responses(state, self._responses.get(scope, ()))
        state, reply = execute(state, session_id, command, *options)
        self._responses[scope] = state.chat.responses
        return _with_responses(state, others), reply

    async def check_final_states(self) -> None:
        """Compare the whole database of each running node with the specification's state at that node's index."""
        specified = cache(self._specified_state)
        for node_id, node in self._cluster.nodes.items() if self.is_specified else ():
            index, found = await node.raft.applier.between_batches(partial(_read_state, self._cluster, node_id))
            found = found._replace(responses=tuple(sorted(found.responses)))
            wanted = specified(index, self.last_index)
            if index < self.last_index:  # the responses that were stored by then are not known
                wanted = wanted._replace(responses=found.responses)
            if found != wanted:
                text, causes = self.explain(found, wanted, index, specified_state)
                self._fail("specified-state", node_id, f"ends at entry {index}", f"stores {text}", causes)

    def _specified_state(self, index: int, _last_index: int) -> LogicalState:
        """``_last_index`` is part of the cache key: the stored responses change if the log grows between two nodes."""
        state = self.states[index]
        state = _with_responses(state, tuple(chain(state.chat.responses, *self._responses.values())))
        logical = specified_state(state._replace(chat=chat.advance_time(state.chat, 0)))  # drops expired responses
        return logical._replace(responses=tuple(sorted(logical.responses)))


def _with_responses(state: State, responses: tuple[chat.StoredResponse, ...]) -> State:
    return state._replace(chat=state.chat._replace(responses=responses))


def _read_state(cluster: SimulatedCluster, node_id: int, machine: Any) -> tuple[int, LogicalState]:
    process = cluster.machines[node_id].process
    assert process is not None
    return machine.applied_index, implemented_state(process.state_machine)
