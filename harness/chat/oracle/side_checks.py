"""Checks operations whose answers tell no length of a log, and leaves the rest of the history to the engines.

Theory of operation
-------------------
*Look-ups of users.* A user is created once, and its id and name never change. So the answer to a look-up can be wrong
in few ways, and each contradicts one other operation at most:

* it shows a user that was not asked for, or one that no client had asked to create when it returned;
* it gives an id or a name to another user than the creation, or another look-up, did;
* it lacks a user that some answer had shown before the look-up was called.

Concurrent operations contradict each other in none of these. The length that a look-up tells is not checked.

*Direct chats.* An operation that opens an existing direct chat gets its id, and changes nothing. The id has to be the
same each time.

*Refusals.* A caller that may not read a chat learns nothing of its length: a refusal, or the answer that it was no
member anyway, carries the number of the caller's own leave or removal, or 0 (``spec.chat``, *lengths are for members*).
None of these operations changed anything, so the engines do not get them. The exception is an operation whose
transaction another one used, too: it stays, as if its answer had been lost, because the other may have been refused for
its sake. Such an answer is wrong if the caller was certainly a member, or the user certainly existed: this is checked
here. An answer that does tell a length, as nodes of release 0.1 gave it, goes to the engines.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any, TypeAlias

from harness.chat.oracle.commands import COMMANDS, MEMBERSHIP, About
from harness.chat.oracle.contradictions import Contradiction, of_calls
from harness.chat.oracle.deletions import without_deleted_texts
from harness.chat.oracle.history_records import Call, Decoder
from linearizability import UNKNOWN, Operation, Outcome
from spec import chat as spec

LOOK_UPS = frozenset(kind.name for kind in COMMANDS if kind.about is About.USERS)
CREATIONS = frozenset(kind.name for kind in COMMANDS if kind.about is About.DIRECTORY)
LEAVES = frozenset(kind.name for kind in COMMANDS if MEMBERSHIP.get(kind.appends, (None, None))[1] is False)

REFUSED = ("rejected", "unchanged")
SUBJECT = "the directory"

Caller: TypeAlias = tuple[Any, Any]
"""A chat and a user, as they were recorded."""


def beside_the_logs(operations: Sequence[Operation]) -> tuple[Contradiction | None, Sequence[Operation]]:
    """A contradiction in answers that tell no length, or None; and the other operations: the same sequence if all are.

    Raises ``HistoryError`` for a damaged record of a look-up, or of the creation of a user.
    """
    wrong, operations = contradictions_beside_the_logs(operations)
    return next(wrong, None), operations


def contradictions_beside_the_logs(
    operations: Sequence[Operation],
) -> tuple[Iterator[Contradiction], Sequence[Operation]]:
    """Like ``beside_the_logs``, with all contradictions."""
    texts, operations = without_deleted_texts(operations)
    wrong: Iterator[Contradiction] = iter(texts)
    look_ups = [op for op in operations if isinstance(op.input, tuple) and op.input[0] in LOOK_UPS]
    if look_ups:
        operations = [op for op in operations if op.input[0] not in LOOK_UPS]
        wrong = chain(wrong, _wrong_look_ups(look_ups, operations))
    refused = refusals(operations)
    found = {op.index: op for op in operations if reply(op).get("type") == "chat_found"}
    if not refused and not found:
        return wrong, operations
    uses = Counter([op.input[1].get("txn_id") for op in operations if isinstance(op.input[1], dict)])
    wrong = chain(wrong, _wrong_refusals(operations, refused, uses), _two_direct_chats(operations))
    return wrong, _without(operations, {**refused, **found}, uses)


# --- look-ups ----------------------------------------------------------------------------------------------------


def _wrong_look_ups(look_ups: Sequence[Operation], others: Sequence[Operation]) -> Iterator[Contradiction]:
    """The contradictions between a look-up and another operation, in the order of the look-ups' calls."""
    decoder = Decoder()
    answered = [decoder.call(op) for op in look_ups if op.outcome is Outcome.OK and op.output is not UNKNOWN]
    if not answered:
        return
    directory = _Directory([decoder.call(op) for op in others if op.input[0] in CREATIONS], answered)
    for call in answered:
        yield from directory.contradictions(call)


class _Directory:
    """The users that creations and look-ups show.

    ``asked``     by name: the earliest call that asked to create it;
    ``by_id``, ``by_name``  each user with the operation that told of it first, by its return.
    """

    def __init__(self, creations: Sequence[Call], look_ups: Sequence[Call]) -> None:
        self.asked: dict[str, int] = {}
        for call in creations:
            assert isinstance(call.command, spec.CreateUser)
            name = call.command.username
            self.asked[name] = min(call.operation.call, self.asked.get(name, call.operation.call))
        self.by_id: dict[int, tuple[spec.User, Call]] = {}
        self.by_name: dict[str, tuple[spec.User, Call]] = {}
        for call in (*sorted(creations, key=_returned), *sorted(look_ups, key=_returned)):
            for user in _shown(call):
                self._learn(user, call)

    def _learn(self, user: spec.User, call: Call) -> None:
        """Creations come first: they decide the user's id and name. The first return decides since when it is known."""
        known, other = self.by_id.setdefault(user.user_id, (user, call))
        if known == user and _returned(call) < _returned(other):
            self.by_id[user.user_id] = (user, call)
        known, other = self.by_name.setdefault(user.username, (user, call))
        if known == user and _returned(call) < _returned(other):
            self.by_name[user.username] = (user, call)

    def contradictions(self, call: Call) -> Iterator[Contradiction]:
        """The contradictions between one look-up and the known users."""
        command, reply = call.command, call.reply
        shown = _shown(call)
        if isinstance(reply, spec.Rejected):
            if isinstance(command, spec.FindUser) or reply.reason != "unknown-user":
                yield of_calls("impossible-reply", "a look-up cannot be refused so", SUBJECT, call)
                return
            missing = [self.by_id.get(command.actor)]  # type: ignore[union-attr]
        elif not isinstance(reply, spec.Users):
            yield of_calls("impossible-reply", "a look-up cannot be answered so", SUBJECT, call)
            return
        elif isinstance(command, spec.FindUser):
            if any(user.username != command.username for user in shown) or len(shown) > 1:
                yield of_calls("impossible-reply", "the look-up shows what was not asked for", SUBJECT, call)
            missing = [] if shown else [self.by_name.get(command.username)]
        else:
            assert isinstance(command, spec.LookUpUsers)
            ids = [user.user_id for user in shown]
            if ids != sorted(set(ids) & set(command.user_ids)):
                yield of_calls("impossible-reply", "the look-up shows what was not asked for", SUBJECT, call)
            missing = [self.by_id.get(user_id) for user_id in command.user_ids if user_id not in ids]

        for user in shown:
            for known, teller in (self.by_id[user.user_id], self.by_name[user.username]):
                if known != user:
                    words = f"user {known.user_id} is {known.username!r}, and user {user.user_id} {user.username!r}"
                    yield of_calls("diverged", words, SUBJECT, teller, call)
            if self.asked.get(user.username, _returned(call) + 1) > _returned(call):
                words = f"nobody had asked to create {user.username!r} when the look-up that shows it returned"
                yield of_calls("phantom-message", words, SUBJECT, call)
        for one in missing:
            if one is not None and _returned(one[1]) < call.operation.call:
                words = f"user {one[0].user_id}, {one[0].username!r}, was known before the look-up without it began"
                yield of_calls("stale-read", words, SUBJECT, one[1], call)


def _shown(call: Call) -> tuple[spec.User, ...]:
    """The users that an operation's answer shows."""
    if isinstance(call.reply, spec.UserCreated) and isinstance(call.command, spec.CreateUser):
        return (spec.User(call.reply.user_id, call.command.username),)
    return call.reply.items if isinstance(call.reply, spec.Users) else ()


def _returned(call: Call) -> float:
    return float("inf") if call.operation.ret is None else call.operation.ret


# --- direct chats ------------------------------------------------------------------------------------------------


def _two_direct_chats(operations: Sequence[Operation]) -> Iterator[Contradiction]:
    """Pairs of operations that were told different direct chats of the same people."""
    first: dict[frozenset[Any], Operation] = {}
    for op in operations:
        if op.input[0] == "open_direct" and "chat_id" in reply(op):
            people = frozenset((op.input[1].get("actor"), op.input[1].get("user_id")))
            other = first.setdefault(people, op)
            if reply(other)["chat_id"] != reply(op)["chat_id"]:
                words = "the same people have two direct chats"
                yield of_calls("diverged", words, SUBJECT, *map(Decoder().call, (other, op)))


# --- refusals ----------------------------------------------------------------------------------------------------


def refusals(operations: Sequence[Operation]) -> Mapping[int, Operation]:
    """The operations on chats, by index, that changed nothing and whose answers tell no length."""
    suspects = []
    for op in operations:
        answer = op.output
        if (
            type(answer) is dict
            and (kind := answer.get("type")) in REFUSED
            and (kind == "rejected" or op.input[0] in LEAVES)
            and answer.get("reason") != "unknown-chat"  # truly decided at the length 0
            and caller(op)[0] is not None
        ):
            suspects.append(op)
    if not suspects:
        return {}
    # Chat, user, and the number of the leave or removal; None if its answer was lost.
    left = {(*who, reply(op).get("seq")) for op in operations if (who := _leaver(op)) is not None}
    return {op.index: op for op in suspects if (n := op.output.get("as_of")) == 0 or _may_be_leave(op, n, left)}


def _leaver(op: Operation) -> Caller | None:
    """The chat and the user of a leave or removal that this operation made, or may have made; None if it made none."""
    f, request = op.input
    if reply(op).get("type") in REFUSED or type(request) is not dict:
        return None
    if request.get("kind") == "remove":
        return request.get("chat"), request.get("user_id")
    return caller(op) if f in LEAVES else None


def _may_be_leave(op: Operation, as_of: Any, left: set[tuple[Any, ...]]) -> bool:
    return (*caller(op), as_of) in left or (*caller(op), None) in left


def _without(
    operations: Sequence[Operation], hidden: Mapping[int, Operation], uses: Counter[str | None]
) -> Sequence[Operation]:
    """The operations that have a place in a log."""
    kept = []
    for op in operations:
        if op.index not in hidden:
            kept.append(op)
        elif _is_repeated(op, uses):
            kept.append(replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN))
    return kept


def _wrong_refusals(
    operations: Sequence[Operation], hidden: Mapping[int, Operation], uses: Counter[str | None]
) -> Iterator[Contradiction]:
    """Each refusal that contradicts an earlier answer. It was decided on an older state: a stale read."""
    refused = {caller(op) for op in hidden.values()}
    members: defaultdict[Caller, list[Operation]] = defaultdict(list)  # operations that show a membership
    leaves: defaultdict[Caller, list[Operation]] = defaultdict(list)  # removals, too
    created: dict[Any, Operation] = {}  # user -> its creation
    for op in operations:
        answer = reply(op)
        kind = answer.get("type")
        if kind == "user_created":
            created.setdefault(answer.get("user_id"), op)
        elif kind == "chat_created":
            if not _is_repeated(op, uses):
                members[answer.get("chat_id"), caller(op)[1]].append(op)
        elif (
            (who := caller(op)) in refused
            and kind not in (None, "rejected")
            and op.input[0] not in LEAVES
            and not _is_repeated(op, uses)
        ):
            members[who].append(op)
        if (gone := _leaver(op)) in refused and gone is not None:
            leaves[gone].append(op)
    decoder = Decoder()
    for op in hidden.values():
        if _is_repeated(op, uses):
            continue
        chat, user = caller(op)
        if reply(op).get("reason") == "unknown-user":
            shown = created.get(user)
            words = f"user {user} was rejected as unknown after it had been created"
        elif reply(op).get("reason") in (None, "not-a-member"):
            shown = _last_before(op, members[chat, user])
            words = f"user {user} was treated as a non-member, but had joined before and had not left"
            if shown is not None and any(_may_lie_between(shown, leave, op) for leave in leaves[chat, user]):
                continue
        else:
            continue
        if shown is not None and shown.ret is not None and shown.ret < op.call:
            yield of_calls("stale-read", words, f"chat {chat}", decoder.call(shown), decoder.call(op))


def reply(op: Operation) -> Mapping[str, Any]:
    """The reply as it was recorded; empty if there is none."""
    return op.output if type(op.output) is dict else {}


def caller(op: Operation) -> Caller:
    request = op.input[1]
    return (request.get("chat"), request.get("actor")) if type(request) is dict else (None, None)


def _is_repeated(op: Operation, uses: Counter[str | None]) -> bool:
    """Whether the answer may be the first one to its transaction, and older than the operation. The same id in another
    chat, or of another user, does no harm here."""
    txn_id = op.input[1].get("txn_id") if type(op.input[1]) is dict else None
    return txn_id is not None and uses[txn_id] > 1


def _last_before(op: Operation, others: Sequence[Operation]) -> Operation | None:
    """The operation that returned last before ``op`` was called."""
    before = [other for other in others if other.ret is not None and other.ret < op.call]
    return max(before, key=lambda other: other.ret or 0, default=None)


def _may_lie_between(earlier: Operation, op: Operation, later: Operation) -> bool:
    """Whether ``op`` may have happened after ``earlier`` and before ``later``."""
    after_earlier = op.ret is None or op.ret >= earlier.call
    return after_earlier and (later.ret is None or op.call <= later.ret)
