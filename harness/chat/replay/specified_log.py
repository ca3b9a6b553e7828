"""Replays a log on the specification, and keeps the reply to each command and the state at each index."""

import math
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any, NamedTuple

from telegraft.harness.chat.replay.differences import contrast, name_of
from telegraft.impl.chat.commands import WriteInSteps, in_session, rules_version_of
from telegraft.impl.chat.state_machine import writes_of
from telegraft.impl.raft.messages import NORMAL, Entry
from telegraft.model_checks.conformance.chat_lockstep import to_spec
from telegraft.spec import chat
from telegraft.spec.chat import old_rules, service
from telegraft.spec.chat.account_types import DoneInPart, InSession, State
from telegraft.spec.chat.user_views import PersonalWrite

BLOCK_ENTRIES = 512
CACHED_BLOCKS = 4
"""Each state has its own copy of one chat's list of messages, so keeping all would take quadratic memory."""

MAX_LOOK_BACK = 1000
"""The number of entries that are searched for the cause of a wrong response."""

TRANSACTION_ON_CHAT = chat.WriteOnChat | chat.SendAsBot | chat.BeginUpload | chat.SendFiles


class LoggedCommand(NamedTuple):
    """One command of a log entry, as the arguments of ``execute``."""

    session_id: int
    command: Any
    step_limit: int = 0
    rules_version: int = 0


class CommittedWrite(NamedTuple):
    """One command of the log and its result, in the specification's types."""

    log_index: int
    position: int  # among all commands
    session_id: int
    command: Any
    reply: Any
    proposed_s: float  # infinite if unknown
    step_limit: int
    rules_version: int
    stored: tuple[chat.StoredResponse, ...]  # the earlier response to its transaction on a chat, if any
    is_effective: bool  # it completed a change: it is not a rejection, a retry, a no-op or a partial step

    def __str__(self) -> str:
        return f"{name_of(self.command)} (entry {self.log_index})"


def execute(
    state: State, session_id: int, command: Any, step_limit: int = 0, rules_version: int = 0
) -> tuple[State, Any]:
    """Run a command on the specification. Return the new state, and the reply as the caller sees it."""
    if session_id:
        command = InSession(session_id, command)
    state, reply = old_rules.apply(state, command, step_limit, rules_version)
    return state, service.visible_reply(state, command, reply)


def commands_in(entry: Entry) -> list[LoggedCommand]:
    """Decode a log entry into the specification's types. Raises ``UnusableEntry``."""
    if entry.kind != NORMAL or not entry.payload:
        return []

    batch = writes_of(entry)
    commands = []
    for wrapped in batch.commands:
        session_id, plain = in_session(wrapped)
        command = to_spec(plain)._replace(proposed_id=batch.proposed_id)
        step_limit = wrapped.step_limit if isinstance(wrapped, WriteInSteps) else 0
        commands.append(LoggedCommand(session_id, command, step_limit, rules_version_of(wrapped)))
    return commands


class States:
    """The state at each index, from 0, without the stored responses of commands on a chat.

    Only the first state of each block and the most recently used blocks are kept. The others are replayed on demand.
    """

    def __init__(self, writes_by_index: Sequence[Sequence[CommittedWrite]]) -> None:
        self._writes_by_index = writes_by_index
        self._firsts = [service.initial()]
        self._blocks: dict[int, list[State]] = {}  # the least recently used first
        self._count = 1

    def __getitem__(self, index: int) -> State:
        """Return the state after the entry at ``index``, replaying its block up to there if that was evicted."""
        index = range(self._count)[index]  # resolves a negative index, and checks the bounds
        block_number, offset = divmod(index, BLOCK_ENTRIES)

        block = self._block(block_number)
        while len(block) <= offset:
            state = block[-1]
            next_index = block_number * BLOCK_ENTRIES + len(block)
            for write in self._writes_by_index[next_index]:
                state, _, _ = _apply(state, write, write.stored)
            block.append(state)
        return block[offset]

    def between(self, first: int, last: int) -> list[State]:
        """Return the known states from index ``first`` to ``last``, inclusive."""
        return [self[index] for index in range(self._count)[first : last + 1]]

    def since(self, first: int) -> list[State]:
        return self.between(first, self._count)

    def append(self, state: State) -> None:
        """Add the state after the next log entry. Only the first state of each block is kept permanently."""
        block_number, offset = divmod(self._count, BLOCK_ENTRIES)
        self._count += 1
        if offset == 0:
            self._firsts.append(state)
            return

        block = self._block(block_number)
        if len(block) == offset:  # otherwise the block was evicted, and is replayed on demand
            block.append(state)

    def _block(self, number: int) -> list[State]:
        """Return the states of a block that are in memory, and mark the block as the most recently used."""
        block = self._blocks.pop(number, None) or [self._firsts[number]]
        self._blocks[number] = block
        if len(self._blocks) > CACHED_BLOCKS:
            least_recent = next(iter(self._blocks))
            del self._blocks[least_recent]
        return block


class SpecifiedLog:
    """A log, and what the specification makes of it."""

    def __init__(self) -> None:
        self.writes: list[CommittedWrite] = []
        self._writes_by_index: list[list[CommittedWrite]] = [[]]
        self.states = States(self._writes_by_index)
        self._responses: dict[object, tuple[chat.StoredResponse, ...]] = {}  # by scope; one at most

    @property
    def last_index(self) -> int:
        return len(self._writes_by_index) - 1

    def append(self, commands: Sequence[LoggedCommand], proposed_s: float = math.inf) -> list[CommittedWrite]:
        """Apply the commands of the next entry, and return their results."""
        state = self.states[-1]
        writes: list[CommittedWrite] = []
        for logged in commands:
            # Responses to writes on chats are kept outside the state, so that a retry's can be found without a scan.
            scope = chat.scope_of(logged.command) if isinstance(logged.command, TRANSACTION_ON_CHAT) else None
            stored = self._responses.get(scope, ())
            after, reply, stored_after = _apply(state, logged, stored)
            self._responses[scope] = stored_after

            write = CommittedWrite(
                log_index=self.last_index + 1,
                position=len(self.writes) + len(writes),
                reply=reply,
                proposed_s=proposed_s,
                stored=stored,
                is_effective=_is_effective(state, after, reply),
                **logged._asdict(),
            )
            writes.append(write)
            state = after

        self.writes += writes
        self._writes_by_index.append(writes)
        self.states.append(state)
        return writes

    def with_stored_responses(self, state: State) -> State:
        """Return one of ``states`` with all responses that are stored at the end of the log."""
        return _with_responses(state, tuple(chain(state.chat.responses, *self._responses.values())))

    def writes_at(self, index: int, chat_id: object = 0) -> list[CommittedWrite]:
        """Return the writes of the entry at ``index`` that are to ``chat_id``, or all its writes if none is."""
        if index > self.last_index:
            return []
        writes = self._writes_by_index[index]
        to_chat = [write for write in writes if str(getattr(write.command, "chat_id", "")) == str(chat_id)]
        return to_chat or writes

    def explain(
        self, actual: Any, expected: Any, index: int, answer: Callable[[State], Any], chat_id: object = 0
    ) -> tuple[str, list[CommittedWrite]]:
        """Return a description of how ``actual`` differs from ``expected``, and a list with the write responsible.

        ``answer`` computes the specification's response in a state, and ``expected`` is that response at ``index``. The
        write responsible is the last one that changed the differing part; within a batch, a write to ``chat_id`` is
        preferred. The list is empty if no such write is found.
        """
        text, differing_part = contrast(actual, expected)
        expected_part = differing_part(answer(self.states[index]))
        for earlier in indices_before(index):
            if differing_part(answer(self.states[earlier])) != expected_part:
                causes = self.writes_at(earlier + 1, chat_id)[:1]
                return f"{text} after {causes[0]}", causes
        return text, []


def indices_before(index: int) -> range:
    """Return the indices at which to look for the cause of a wrong response, the nearest first."""
    nearest_first = range(index - 1, -1, -1)
    return nearest_first[:MAX_LOOK_BACK]


def _apply(
    state: State, write: LoggedCommand | CommittedWrite, stored: tuple[chat.StoredResponse, ...]
) -> tuple[State, Any, tuple[chat.StoredResponse, ...]]:
    """Run a write on the specification. Return the new state, the reply, and the new value of ``stored``.

    The specification scans all stored responses on every write, which is slow. Responses to writes on chats are
    therefore kept outside the state, and ``stored`` holds only the one for this write's transaction, if any.
    """
    arguments = write.session_id, write.command, write.step_limit, write.rules_version
    if not isinstance(write.command, TRANSACTION_ON_CHAT | PersonalWrite):
        after, reply = execute(state, *arguments)
        return after, reply, ()

    after, reply = execute(_with_responses(state, stored), *arguments)
    return _with_responses(after, state.chat.responses), reply, after.chat.responses


def _with_responses(state: State, responses: tuple[chat.StoredResponse, ...]) -> State:
    return state._replace(chat=state.chat._replace(responses=responses))


def _is_effective(before: State, after: State, reply: Any) -> bool:
    """Return whether a write completed a change, as opposed to being a rejection, retry, no-op or partial step."""
    if isinstance(reply, chat.Rejected | DoneInPart):
        return False
    if after.chat.last_id > before.chat.last_id or after.personal.markers != before.personal.markers:  # most writes
        return True
    return _contents(after) != _contents(before)


def _contents(state: State) -> State:
    """Return a state without what even a no-op may change: times, stored responses and the order of rows."""
    return state._replace(
        chat=state.chat._replace(time_ms=0, stamp_ms=0, responses=()),
        sessions=tuple(session._replace(used_ms=0) for session in state.sessions),
        passwords=tuple(sorted(state.passwords)),
        personal=state.personal._replace(profiles=tuple(sorted(state.personal.profiles))),
    )
