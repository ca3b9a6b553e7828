"""Steps: one operation on one log, carried out by ``spec.chat.apply``.

Theory of operation
-------------------
The state of a partition is a ``spec.chat.State`` that holds one log: the directory's users, or one chat. Each step is
``spec.chat.apply`` on that state, and its reply is compared with the recorded one. Nothing else here can change a
verdict:

* **The stamp.** Ids enter the specification with the command. The stamp of a step is the id that the history shows
  for the entry (the acknowledged one, or the one known of an operation of unknown outcome), and 0 if it shows none:
  the specification then gives the next id, the smallest possible.
* **The actor.** A chat's partition keeps no users: the state has the actor only during the step, and not even then if
  the recorded answer is ``unknown-user``. The directory's partition and ``across`` check that actors exist when they
  should (``projection``).
* **Answers.** The first answer to a transaction is kept only if the history uses the transaction again. The others are
  never asked for, so leaving them out is invisible; it keeps the table of answers, which the specification scans,
  short. If all other uses were told only that the transaction is used up, its answer is kept without its content.
* **Evidence.** A step that lengthens the log is refused if the new entry is not the known one, or if there is neither
  a known entry nor a hole (``knowledge`` says why this is exact). And an answer that tells the length of the log is
  compared with the length before anything else, which only saves time.

States are hashed by length, greatest id, number of members and of answers, and compared in full.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from typing import Any

from harness.chat.oracle.claims import Claim
from harness.chat.oracle.commands import DIRECTORY, NEW_ID, changes_member, entry_of, is_reuse
from harness.chat.oracle.history_records import Call
from harness.chat.oracle.log_facts import RETENTION, Evidence
from linearizability import UNKNOWN
from spec import chat as spec


class LogState:
    """A specification state that holds one log, with its hash at hand. Immutable."""

    __slots__ = ("_hash", "length", "spec")

    def __init__(self, state: spec.State, length: int) -> None:
        self.spec = state
        self.length = length
        members = len(state.chats[0].members) if state.chats else 0
        self._hash = hash((length, state.last_id, members, len(state.answers)))

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return self is other or (isinstance(other, LogState) and self._hash == other._hash and self.spec == other.spec)

    def __repr__(self) -> str:
        return f"LogState({self.length} entries, greatest id {self.spec.last_id})"


NOT_TOLD = spec.Unchanged(0)
"""Stands for an answer that no use of the transaction was told: which one it was makes no difference."""

START = LogState(spec.initial(), 0)
"""The state in which nothing exists."""


class Memory(enum.Enum):
    """The part of an operation's answer that must be kept."""

    NOTHING = "nothing"  # its transaction is not used again
    USE = "use"  # its transaction is used again, but no use was told this answer
    ANSWER = "answer"


@dataclass(eq=False, slots=True)
class Request:
    """The part of one operation that concerns one log: the input of an operation in the model's partitions.

    ``ids``         the stamps it may have had: mostly one; several if its outcome is unknown and it may have created
                    one of several users
    ``actor_exists`` the possibilities to be tried
    ``memory``      the part of its answer that must be kept
    ``only``        the position that its entry is known to have, if its outcome is unknown
    ``must_append`` whether it matters only if it leaves an entry; of operations of unknown outcome
    """

    call: Call
    command: spec.Command
    evidence: Evidence
    claim: Claim
    ids: tuple[int, ...] = (0,)
    actor_exists: tuple[bool, ...] = (True,)
    memory: Memory = Memory.NOTHING
    only: int | None = None
    must_append: bool = False
    _key: Hashable = field(init=False)

    def __post_init__(self) -> None:
        said = (self.claim.most, self.claim.least, self.call.reply is not None)
        asked = (self.ids, self.actor_exists, self.memory, self.only, self.must_append)
        self._key = (self.evidence.key, type(self.command), self.command, *said, *asked)

    def __hash__(self) -> int:
        return hash(self._key)

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, Request) and self.evidence is other.evidence and self._key == other._key
        )

    def __repr__(self) -> str:
        return repr(self.command)

    @property
    def changes_nothing(self) -> bool:
        """Whether the answer says that nothing changed, and no later answer can depend on this one."""
        if self.call.is_query:
            return True
        reply = self.call.reply
        if is_reuse(reply):
            return True
        return isinstance(reply, spec.Rejected | spec.Unchanged) and self.memory is Memory.NOTHING


@dataclass(eq=False, slots=True)
class LongReply:
    """A long reply as the output of an operation: compared by identity, because hashing its contents takes long."""

    reply: spec.Reply


def step(request: Request, state: LogState, output: Any) -> Iterator[LogState]:
    """The states after ``request`` was answered by ``output`` (a reply, ``LongReply`` or ``UNKNOWN``) in ``state``."""
    output = output.reply if isinstance(output, LongReply) else output
    most, least = request.claim.most, request.claim.least
    if most is not None and output is not UNKNOWN and not min(most, least) <= state.length <= most:
        return  # the answer tells at which lengths it can have been decided, and this is another one
    if request.only is not None and state.length != request.only - 1:
        return  # its entry has another place
    directory = request.evidence.key == DIRECTORY
    if request.must_append and request.only is None and not directory and state.length + 1 in request.evidence.known:
        return  # it is none of the known entries
    for exists in request.actor_exists:
        before = state.spec
        if directory and request.call.is_query:
            before = before._replace(chats=())  # the directory's part of a list of chats is its length
        elif not directory:
            actor = getattr(request.command, "actor", 0)
            people = {actor, request.command.user_id} if isinstance(request.command, spec.OpenDirect) else {actor}
            before = before._replace(users=tuple(spec.User(user, "") for user in sorted(people)) if exists else ())
        for remembered, proposed_id in remembering(request, before):
            after, reply = spec.apply(remembered, stamped(request.command, proposed_id))
            if output is not UNKNOWN and (type(reply) is not type(output) or reply != output):
                continue
            if after is before:
                yield state
                continue
            if not directory:
                after = after._replace(users=())
            after = forgetting(request, state.spec, after)
            length = entries_in(after, directory)
            if length > entries_in(state.spec, directory):
                if is_allowed(request, after, length) and may_go_on(request.evidence, after, state.length):
                    yield LogState(after, length) if directory else beyond(request.evidence, state, after, length)
            elif request.must_append:
                continue
            elif after == state.spec:
                yield state
            else:
                yield LogState(after, state.length)


def remembering(request: Request, before: spec.State) -> Iterator[tuple[spec.State, int]]:
    """The states in which the operation may be carried out, each with a stamp. Where answers expire, one of them is
    without the answer to its transaction: other logs may show the time that this one does not. If both uses left an
    entry, their ids must be far enough apart for that."""
    command = request.command
    for proposed_id in request.ids:
        yield before, proposed_id
        if not request.evidence.answers_expire or request.call.is_query:
            continue
        scope = spec.scope_of(command)  # type: ignore[arg-type]
        first = next((answer for answer in before.answers if answer.scope == scope), None)
        if first is None:
            continue
        given = getattr(first.reply, NEW_ID.get(type(first.reply), ""), 0)  # the id in the first answer, if any
        if proposed_id == 0 or proposed_id - given > RETENTION:
            yield before._replace(answers=tuple(a for a in before.answers if a is not first)), proposed_id


def entries_in(state: spec.State, directory: bool) -> int:
    return len(state.users) if directory else sum(len(chat.messages) for chat in state.chats)


def beyond(evidence: Evidence, before: LogState, after: spec.State, length: int) -> LogState:
    """The state after an entry at ``length``. Leaves beyond the last known entry change only the members.

    No answer shows these entries, nor how many there are. So their order makes no difference, and must make none here.
    """
    if length <= evidence.last:
        return LogState(after, length)
    (chat,) = after.chats
    chat = chat._replace(messages=chat.messages[: evidence.last])
    return LogState(after._replace(chats=(chat,), last_id=before.spec.last_id), evidence.last + 1)


def forgetting(request: Request, before: spec.State, after: spec.State) -> spec.State:
    """The state after the operation, without the part of its answer that the history never asks for again."""
    if len(after.answers) <= len(before.answers) or request.memory is Memory.ANSWER:
        return after
    if request.memory is Memory.NOTHING:
        return after._replace(answers=after.answers[:-1])
    used = after.answers[-1]._replace(reply=NOT_TOLD)
    return after._replace(answers=(*after.answers[:-1], used))


def stamped(command: spec.Command, proposed_id: int) -> spec.Command:
    """The command with the id that the leader proposed; queries have none."""
    return command._replace(proposed_id=proposed_id) if isinstance(command, spec.Write) else command


def is_allowed(request: Request, after: spec.State, position: int) -> bool:
    """Whether the evidence lets the entry that was just appended stand at ``position``."""
    evidence = request.evidence
    if evidence.key == DIRECTORY:
        entry = entry_of(request.command, position, after.users[-1].user_id)
    else:
        if len(after.chats) > 1 or after.chats[0].chat_id != evidence.key:
            return False
        entry = after.chats[0].messages[-1]
    known = evidence.known.get(position)
    if known is not None:
        return known == entry
    if request.only is not None:
        return False
    if position <= evidence.last:
        return True
    if evidence.key == DIRECTORY:
        return entry.message_id in evidence.unplaced
    return changes_member(request.command, False) and not evidence.leavers.keys().isdisjoint(spec.moved_by(entry))


def may_go_on(evidence: Evidence, after: spec.State, length: int) -> bool:
    """Whether the log may grow beyond ``length``: all first answers that were decided there have been given."""
    decided = evidence.decided_at.get(length)
    return decided is None or decided <= {answer.scope for answer in after.answers}


@dataclass(eq=False, slots=True)
class Existence:
    """The claim that a user existed, or did not yet, when an operation took effect. Read-only, for the directory."""

    call: Call
    user: int
    exists: bool

    def step(self, state: LogState) -> tuple[LogState, ...]:
        return (state,) if spec.user_exists(state.spec, self.user) == self.exists else ()
