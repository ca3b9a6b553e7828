"""The step function of the search: applies one operation to one log with ``spec.chat.apply``.

Theory of operation
-------------------
The state of a partition is a ``spec.chat.State`` that holds only the directory or one chat. A step applies the command
and compares the reply with the recorded one. The following adjustments do not change the verdict:

* **Ids.** A step proposes the id that the history shows for its entry. If there is none it proposes 0, and the
  specification assigns the smallest possible id.
* **Actors.** A chat's partition stores no users. The actor and the owner are added for the step, unless the reply is
  ``unknown-user``. The directory's partition and ``cross_log_checks`` check that actors exist.
* **Stored responses.** A response is kept only if its transaction is repeated, which keeps the table that the
  specification scans short. If the other uses got only ``transaction-reused``, its content is dropped.
* **Evidence.** A step may append only the known entry of a position or fill a hole (see ``evidence``). To save time, a
  reported length is compared before the command is applied.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from itertools import product
from typing import Any

from harness.chat.oracle.claims import Claim
from harness.chat.oracle.commands import (
    DIRECTORY,
    NEW_ID,
    entry_of,
    is_ban,
    is_reuse,
    may_remove_member,
    rules_versions,
    users_moved_by,
)
from harness.chat.oracle.evidence import RETENTION, ObservedLog
from harness.chat.oracle.history_records import Call
from linearizability import UNKNOWN
from spec import chat as spec


class LogState:
    """An immutable specification state that holds one log. Hashed by a few counts, and compared in full."""

    __slots__ = ("_hash", "length", "spec")

    def __init__(self, state: spec.State, length: int) -> None:
        self.spec = state
        self.length = length
        members = len(state.chats[0].members) if state.chats else 0
        self._hash = hash((length, state.last_id, members, len(state.responses)))

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return self is other or (isinstance(other, LogState) and self._hash == other._hash and self.spec == other.spec)

    def __repr__(self) -> str:
        return f"LogState({self.length} entries, greatest id {self.spec.last_id})"


UNOBSERVED_REPLY = spec.Unchanged(0)
"""Placeholder for a stored response that no use of the transaction received."""

START = LogState(spec.initial(), 0)


class Retain(enum.Enum):
    """How much of a write's response the search must remember in order to check retries of that write."""

    NOTHING = "nothing"  # the transaction is not repeated
    USE = "use"  # it is repeated, but no use received this response
    RESPONSE = "answer"


@dataclass(eq=False, slots=True)
class Request:
    """The part of an operation that concerns one log, as input for the search."""

    call: Call
    command: spec.Command
    observed: ObservedLog
    claim: Claim
    ids: tuple[int, ...] = (0,)  # the proposed ids to try; several if it may have created one of several users
    actor_exists: tuple[bool, ...] = (True,)  # the cases to try
    retain: Retain = Retain.NOTHING
    bound_to: int | None = None  # the position of its entry, if its outcome is unknown
    must_append: bool = False  # whether a write of unknown outcome matters only if it appends
    _key: Hashable = field(init=False)

    def __post_init__(self) -> None:
        """Build the key for equality and hashing. It omits the times, so that interchangeable requests are equal."""
        window = (self.claim.most, self.claim.least, self.call.reply is not None)
        options = (self.ids, self.actor_exists, self.retain, self.bound_to, self.must_append)
        self._key = (self.observed.key, type(self.command), self.command, *window, *options)

    def __hash__(self) -> int:
        return hash(self._key)

    def __eq__(self, other: object) -> bool:
        if self is other:
            return True
        return isinstance(other, Request) and self.observed is other.observed and self._key == other._key

    def __repr__(self) -> str:
        return repr(self.command)

    @property
    def changes_nothing(self) -> bool:
        """Whether the reply shows that nothing changed, and no later reply can depend on it."""
        call = self.call
        return call.is_query or is_reuse(call.reply) or (call.is_no_op and self.retain is Retain.NOTHING)


@dataclass(eq=False, slots=True)
class ByIdentity:
    """Wraps a long reply so that it is compared by identity, because hashing its content is slow."""

    reply: spec.Reply


def step(request: Request, state: LogState, output: Any) -> Iterator[LogState]:
    """Yield the possible states after a request got ``output``, which is a reply, a ``ByIdentity`` or ``UNKNOWN``."""
    if isinstance(output, ByIdentity):
        output = output.reply
    command = request.command
    observed = request.observed
    removals = 0 if request.call.is_no_op else _removals_before(command, state.spec)
    position = state.length + removals + 1  # where the command's own entry would go

    # Most attempts fail on the length alone, which is much cheaper than applying the command.
    most = request.claim.most
    if most is not None and output is not UNKNOWN:
        shortest = min(most, request.claim.least) - removals
        if not shortest <= state.length <= most:
            return
    if request.bound_to is not None:
        if request.bound_to != position:
            return
    elif request.must_append and observed.key != DIRECTORY and position in observed.known:
        return  # a reply shows the entry at this position, and another request wrote it

    for actor_exists in request.actor_exists:
        before = _state_for(request, state.spec, actor_exists)
        for (start, proposed_id), rules_version in product(_starting_points(request, before), rules_versions(command)):
            if removals:
                proposed_id = _id_of_removal(observed, position - 1, proposed_id)
            if isinstance(command, spec.Write):
                command = command._replace(proposed_id=proposed_id)

            after, reply = spec.apply(start, command, rules_version)
            if output is not UNKNOWN and (type(reply) is not type(output) or reply != output):
                continue
            successor = state if after is before else _successor(request, state, after, removals)
            if successor is not None:
                yield successor


def _state_for(request: Request, state: spec.State, actor_exists: bool) -> spec.State:
    """Return the specification state to which the search applies a request.

    The search of a chat does not track users, so those that the command needs are added here.
    """
    if request.observed.key == DIRECTORY:
        if request.call.is_query:
            return state._replace(chats=())  # the directory checks only the length of a chat list
        return state
    if not actor_exists:
        return state._replace(users=())

    users = {getattr(request.command, "actor", 0)}
    if isinstance(request.command, spec.OpenDirect):
        users.add(request.command.user_id)
    if not request.call.is_query:  # if the owner were missing, a write would make another member the owner
        users.update(chat.owner for chat in state.chats if chat.owner)
    return state._replace(users=tuple(spec.User(user, "") for user in sorted(users)))


def _successor(request: Request, state: LogState, after: spec.State, removals: int) -> LogState | None:
    """Return the search state that follows a write, or None if the history's replies rule it out.

    ``after`` is the specification's state after the write. ``removals`` is 1 if the write bans a member, which appends
    a removal before the ban, and otherwise 0.
    """
    observed = request.observed
    is_directory = observed.key == DIRECTORY
    if not is_directory:
        after = after._replace(users=())  # ``_state_for`` added them only for this command
    after = _drop_unused_response(request, state.spec, after)

    length = _length(after, is_directory)
    has_appended = length > _length(state.spec, is_directory)
    if not has_appended:
        if request.must_append:
            return None
        if after == state.spec:
            return state
        return LogState(after, state.length)

    if removals:
        removal, _ban = after.chats[0].messages[-2:]
        if not _removal_fits(observed, removal):
            return None
    if not _fits_evidence(request, after, length) or not _may_grow(observed, after, state.length):
        return None
    if is_directory:
        return LogState(after, length)
    return _chat_state(observed, state, after, length)


def _removals_before(command: spec.Command, state: spec.State) -> int:
    """Return the number of entries that a write appends before its own: 1 if it bans a member, otherwise 0."""
    if is_ban(command) and any(command.user_id in chat.members for chat in state.chats):
        return 1
    return 0


def _id_of_removal(observed: ObservedLog, position: int, ban_id: int) -> int:
    """Return the id of the removal that precedes a ban; like ``ban_id``, it is 0 if unknown."""
    shown = observed.known.get(position)
    if shown is not None:
        return shown.message_id
    return max(ban_id - 1, 0)


def _removal_fits(observed: ObservedLog, removal: spec.Message) -> bool:
    """Return whether the removal that precedes a ban agrees with what the replies show.

    Both entries are appended in one step, so no reply can have seen the log end with the removal.
    """
    return observed.known.get(removal.seq, removal) == removal and removal.seq != observed.length


def _starting_points(request: Request, before: spec.State) -> Iterator[tuple[spec.State, int]]:
    """Yield each (state, proposed id) from which the search may apply a request.

    If stored responses may expire, this includes the state without the request's stored response, since the writes that
    advanced the time may be in another partition. A retry that wrote a new entry needs an id at least ``RETENTION``
    after the first attempt's.
    """
    command = request.command
    for proposed_id in request.ids:
        yield before, proposed_id
        if not request.observed.responses_expire or request.call.is_query:
            continue

        scope = spec.scope_of(command)  # type: ignore[arg-type]
        stored = next((response for response in before.responses if response.scope == scope), None)
        if stored is None:
            continue

        id_field = NEW_ID.get(type(stored.reply))
        first_id = getattr(stored.reply, id_field) if id_field else 0
        if proposed_id == 0 or proposed_id - first_id > RETENTION:
            others = tuple(response for response in before.responses if response is not stored)
            yield before._replace(responses=others), proposed_id


def _length(state: spec.State, is_directory: bool) -> int:
    if is_directory:
        return len(state.users)
    return sum(len(chat.messages) for chat in state.chats)


def _chat_state(observed: ObservedLog, before: LogState, after: spec.State, length: int) -> LogState:
    """Return the search state of a chat after a message was appended at position ``length``.

    Past the greatest length that any reply reports, a leave changes only the members. No reply shows such entries or
    their number, so states that differ only in their order must be equal.
    """
    if length <= observed.length:
        return LogState(after, length)

    (chat,) = after.chats
    chat = chat._replace(messages=chat.messages[: observed.length])
    return LogState(after._replace(chats=(chat,), last_id=before.spec.last_id), observed.length + 1)


def _drop_unused_response(request: Request, before: spec.State, after: spec.State) -> spec.State:
    """Return ``after`` with the response that a write just stored removed or blanked, unless a retry needs it."""
    if len(after.responses) <= len(before.responses) or request.retain is Retain.RESPONSE:
        return after
    if request.retain is Retain.NOTHING:
        return after._replace(responses=after.responses[:-1])

    # Later requests only need to find that the transaction id is taken.
    blanked = after.responses[-1]._replace(reply=UNOBSERVED_REPLY)
    return after._replace(responses=(*after.responses[:-1], blanked))


def _fits_evidence(request: Request, after: spec.State, position: int) -> bool:
    """Return whether the entry just appended at ``position`` agrees with what the history's replies show."""
    observed = request.observed
    if observed.key == DIRECTORY:
        entry = entry_of(request.command, position, after.users[-1].user_id)
    else:
        if len(after.chats) > 1 or after.chats[0].chat_id != observed.key:
            return False
        entry = after.chats[0].messages[-1]

    known = observed.known.get(position)
    if known is not None:
        return known == entry
    if request.bound_to is not None:  # a reply shows this write's entry at another position
        return False
    if position <= observed.length:  # some entry exists here, and no reply shows which
        return True

    # Beyond the greatest reported length, an entry matters only if it creates a user who is known to exist,
    # or removes a member whose chat list omits this chat.
    if observed.key == DIRECTORY:
        return entry.message_id in observed.unplaced
    if not may_remove_member(request.command):
        return False
    return any(user in observed.leavers for user in users_moved_by(request.command))


def _may_grow(observed: ObservedLog, after: spec.State, length: int) -> bool:
    """Return whether the log may grow past ``length``: all retried requests rejected at that length must have run."""
    decided = observed.decided_at.get(length)
    return decided is None or decided <= {response.scope for response in after.responses}


@dataclass(eq=False, slots=True)
class Existence:
    """A step for the checker that requires a user to exist, or not to exist, at some instant of an operation."""

    call: Call
    user: int
    exists: bool

    def step(self, state: LogState) -> tuple[LogState, ...]:
        if spec.user_exists(state.spec, self.user) != self.exists:
            return ()
        return (state,)
