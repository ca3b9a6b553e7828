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

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from impl.chat.commands import in_session
from impl.chat.state_machine import writes_of
from impl.raft import Core
from impl.raft.events import Effects, Event
from impl.raft.messages import NORMAL, Entry
from model_checks.conformance.chat_lockstep import LogicalState, implemented_state, specified_state, to_spec
from spec import chat
from spec.chat import accounts
from spec.chat.account_types import InSession, State

MAX_TEXT_CHARACTERS = 160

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


def shortened(value: object) -> str:
    """Return a value as text for a report, with ids and secrets abbreviated."""
    text = _LONG_WORD.sub(r"\1..\2", _LONG_NUMBER.sub(r"#\1", str(value)))
    return text if len(text) <= MAX_TEXT_CHARACTERS else text[:MAX_TEXT_CHARACTERS] + "..."


def describe_difference(found: Any, wanted: Any, path: str = "") -> str:
    """Describe the first place at which two unequal values of tuples, lists and dictionaries differ."""
    if type(found) is type(wanted) and hasattr(found, "_asdict"):
        found, wanted = found._asdict(), wanted._asdict()
    elif type(found) is type(wanted) and isinstance(found, tuple | list):
        found, wanted = dict(enumerate(found)), dict(enumerate(wanted))
    if isinstance(found, dict) and isinstance(wanted, dict):
        key = next(key for key in (*wanted, *found) if found.get(key, ...) != wanted.get(key, ...))
        return describe_difference(found.get(key, "absent"), wanted.get(key, "absent"), f"{path}.{key}")
    found, wanted = (sorted(value) if isinstance(value, frozenset) else value for value in (found, wanted))
    return f"{path[1:]} is {shortened(found)}, but {shortened(wanted)} in the specification"


def execute(state: State, session_id: int, command: Any) -> tuple[State, Any]:
    """Run a command on the specification. Return the new state, and the reply as the caller sees it."""
    command = InSession(session_id, command) if session_id else command
    state, reply = accounts.apply(state, command)
    return state, accounts.visible_reply(state, command, reply)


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

    def _observe(self, process: NodeProcess) -> None:
        raft = process.node.raft
        raft.on_applied.append(partial(self._check_applied, process))
        raft.driver.on_step.append(self._note_proposals)
        self._positions[process] = (applied := raft.machine.applied_index), 0
        if applied > self.last_index:  # a shutdown can interrupt a batch after it was applied, and commits it
            for entry in raft.driver.core.log.slice(self.last_index + 1, applied):
                self._append(entry)

    def _note_proposals(self, _core: Core, _event: Event, effects: Effects) -> None:
        for accepted in effects.accepted:
            self._proposed_s[accepted.index, accepted.term] = self._cluster.clock.now

    def _check_applied(self, process: NodeProcess, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        if process.has_ended or self._journal.failure:
            return
        last, restored_before = self._positions[process]
        restored = process.node.raft.applier.statistics().restored
        for entry, reply in zip(entries, replies, strict=True):
            applies = f"node {process.node_id} applies entry {entry.index}"
            if not last < entry.index <= (self.last_index if restored > restored_before else last) + 1:
                self._journal.fail("apply-order", f"{applies} after entry {last}")
                return
            last, restored_before = entry.index, restored
            if entry.index > self.last_index:
                self._append(entry)
            first, first_reply = self._replies.setdefault(entry.index, (process.node_id, reply))
            if entry != self.entries[entry.index - 1]:
                self._journal.fail("state-machine-safety", f"{applies}, but node {first} applied another at that index")
            elif reply != first_reply:
                detail = f"{applies} with the reply {shortened(reply)}, but node {first} with {shortened(first_reply)}"
                self._journal.fail("equal-replies", detail)
            elif writes := self._specified_replies.pop(entry.index, None):
                self._check_replies(applies, writes, reply if type(reply) is tuple else (reply,))
        self._positions[process] = last, restored

    def _check_replies(self, applies: str, writes: list[CommittedWrite], replies: tuple[Any, ...]) -> None:
        for write, reply in zip(writes, map(to_spec, replies), strict=True):
            if type(reply) is not type(write.reply) or reply != write.reply:
                detail = f"{applies}, {shortened(write.command)}, with the reply {shortened(reply)}"
                self._journal.fail("specified-reply", f"{detail}; the specification says {shortened(write.reply)}")

    def _append(self, entry: Entry) -> None:
        state, writes = self.states[-1], list[CommittedWrite]()
        if self.is_specified and entry.kind == NORMAL and entry.payload:
            batch, proposed_s = writes_of(entry), self._proposed_s[entry.index, entry.term]
            for session_id, plain in map(in_session, batch.commands):
                command = to_spec(plain)._replace(proposed_id=batch.proposed_id)
                state, reply = self._execute(state, session_id, command)
                writes.append(
                    CommittedWrite(entry.index, len(self.writes) + len(writes), session_id, command, reply, proposed_s)
                )
        self.entries.append(entry)
        self.states.append(state)
        self.writes += writes
        self._specified_replies[entry.index] = writes
        for write in writes:
            for observe in self.on_write:
                observe(write)

    def _execute(self, state: State, session_id: int, command: Any) -> tuple[State, Any]:
        """Run a write. The specification scans all stored responses, so it gets only the one that can concern it."""
        if not isinstance(command, chat.WriteOnChat):
            return execute(state, session_id, command)
        scope, others = chat.scope_of(command), state.chat.responses
        state, reply = execute(_with_responses(state, self._responses.get(scope, ())), session_id, command)
        self._responses[scope] = state.chat.responses
        return _with_responses(state, others), reply

    async def check_final_states(self) -> None:
        """Compare the whole database of each running node with the specification's state at that node's index."""
        specified = cache(self._specified_state)
        for node_id, node in self._cluster.nodes.items() if self.is_specified else ():
            index, found = await node.raft.applier.between_batches(_read_state)
            found = found._replace(responses=tuple(sorted(found.responses)))
            wanted = specified(index, self.last_index)
            if index < self.last_index:  # the responses that were stored by then are not known
                wanted = wanted._replace(responses=found.responses)
            if found != wanted:
                difference = describe_difference(found, wanted)
                self._journal.fail("specified-state", f"on node {node_id} after entry {index}, {difference}")

    def _specified_state(self, index: int, _last_index: int) -> LogicalState:
        state = self.states[index]
        state = _with_responses(state, tuple(chain(state.chat.responses, *self._responses.values())))
        logical = specified_state(state._replace(chat=chat.advance_time(state.chat, 0)))  # drops expired responses
        return logical._replace(responses=tuple(sorted(logical.responses)))


def _with_responses(state: State, responses: tuple[chat.StoredResponse, ...]) -> State:
    return state._replace(chat=state.chat._replace(responses=responses))


def _read_state(machine: Any) -> tuple[int, LogicalState]:
    return machine.applied_index, implemented_state(machine)
