"""Checks the replies that do not fit an append-only log, and removes them from the history for the later stages.

Theory of operation
-------------------
*User lookups.* A user's id and name never change, so a lookup can be wrong in three ways: it shows a user that was not
requested or whose creation no client had requested; it pairs an id and a name differently from another reply; or it
omits a user that a reply showed before the lookup was called. The length that it reports is not checked.

*Direct chats.* Opening an existing direct chat changes nothing and must always return the same id.

*Opaque rejections.* A caller who may not read a chat does not learn its length: a rejection, or the reply to a leave or
decline by a non-member, reports 0 or the position of the caller's last departure. Such a reply is wrong if the caller
was certainly a member, or certainly existed. The operation is removed, unless its transaction is repeated: another use
may have been rejected because of it, so it stays with an unknown outcome. Rejections that do report a length, as in
release 0.1, go to the later stages.

*Deleted texts.* A deletion empties a message and its edits, but the later stages assume that entries never change. They
get the history as if those texts had always been empty, in replies and in requests. Requests that were rejected for
reusing the transaction with another text are removed. An empty message cannot be edited, so edits become reactions. The
checks that this loses are made here: a text must not be shown after its deletion or be missing before the deletion was
requested, and a deleted message must not be edited. Nobody can delete an edit, and earlier releases could not delete a
reaction, so a rejected deletion of either becomes one of a message that does not exist.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from operator import is_not, itemgetter
from typing import Any, TypeAlias

from harness.chat.oracle.commands import COMMANDS, Target
from harness.chat.oracle.contradictions import Contradiction, contradiction_of
from harness.chat.oracle.directory_size import without_directory_sizes
from harness.chat.oracle.history_records import DECODE_ERRORS, Call, Decoder
from harness.chat.oracle.removals import with_explicit_removals
from linearizability import UNKNOWN, Operation, Outcome
from spec import chat as spec

LOOKUPS = frozenset(info.name for info in COMMANDS if info.target is Target.USERS)
USER_CREATIONS = frozenset(info.name for info in COMMANDS if info.target is Target.DIRECTORY)
LEAVES = frozenset(info.name for info in COMMANDS if info.kinds in (("leave",), ("decline",)))
"""The writes after which the caller is not a member, unless it is one and declines."""

NO_OP = ("rejected", "unchanged")
SUBJECT = "the directory"
NOT_REQUESTED = "the lookup shows a user that was not requested"
Caller: TypeAlias = tuple[Any, Any]
"""A chat id and a user id, undecoded."""


def run_side_checks(operations: Sequence[Operation]) -> tuple[Contradiction | None, Sequence[Operation]]:
    """Check user lookups, direct chats, rejections and deleted texts, which do not fit an append-only log.

    Return the first contradiction or None, and the operations left to check (the same sequence if none is removed).
    Raise ``HistoryError`` for a malformed lookup or user creation.
    """
    violations, operations = all_side_contradictions(operations)
    return next(violations, None), operations


def all_side_contradictions(history: Sequence[Operation]) -> tuple[Iterator[Contradiction], Sequence[Operation]]:
    """Return all violations in lookups, direct chats, rejections and deletions, and the remaining operations."""
    texts, operations = _without_deleted_texts(with_explicit_removals(without_directory_sizes(history)))
    violations: Iterator[Contradiction] = iter(texts)
    lookups = [op for op in operations if isinstance(op.input, tuple) and op.input[0] in LOOKUPS]
    if lookups:
        operations = [op for op in operations if op.input[0] not in LOOKUPS]
        violations = chain(violations, _wrong_lookups(lookups, operations))
    rejected = opaque_rejections(operations)
    found = {op.index for op in operations if type(op.output) is dict and op.output.get("type") == "chat_found"}
    hidden = rejected.keys() | found  # removed, except that those with a repeated transaction only lose their outcome
    if not hidden:
        return violations, operations
    uses = Counter([op.input[1].get("txn_id") for op in operations if isinstance(op.input[1], dict)])
    violations = chain(violations, _stale_rejections(operations, rejected, uses), _duplicate_direct_chats(operations))
    return violations, [
        replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) if op.index in hidden else op
        for op in operations
        if op.index not in hidden or _is_repeated(op, uses)
    ]


# --- lookups -----------------------------------------------------------------------------------------------------


def _wrong_lookups(lookups: Sequence[Operation], others: Sequence[Operation]) -> Iterator[Contradiction]:
    """Yield a contradiction for each user lookup whose reply is impossible or conflicts with another reply."""
    decoder = Decoder()
    answered = [decoder.call(op) for op in lookups if op.outcome is Outcome.OK and op.output is not UNKNOWN]
    if not answered:
        return
    directory = _Directory([decoder.call(op) for op in others if op.input[0] in USER_CREATIONS], answered)
    for call in answered:
        yield from directory.contradictions(call)


class _Directory:
    """The users that creations and lookups show, each with the first operation that returned it."""

    def __init__(self, creations: Sequence[Call], lookups: Sequence[Call]) -> None:
        self.requested: dict[str, int] = {}  # name -> the earliest call that requested its creation
        for call in creations:
            assert isinstance(call.command, spec.CreateUser)
            name = call.command.username
            self.requested[name] = min(call.operation.call, self.requested.get(name, call.operation.call))
        self.by_id: dict[int, tuple[spec.User, Call]] = {}
        self.by_name: dict[str, tuple[spec.User, Call]] = {}
        for call in (*sorted(creations, key=_returned), *sorted(lookups, key=_returned)):
            for user in _users_shown(call):
                _learn(self.by_id, user.user_id, user, call)
                _learn(self.by_name, user.username, user, call)

    def contradictions(self, call: Call) -> Iterator[Contradiction]:
        """Yield each way in which a user lookup's reply is impossible or disagrees with other replies about users."""
        command, reply = call.command, call.reply
        shown = _users_shown(call)
        if isinstance(reply, spec.Rejected):
            if isinstance(command, spec.FindUser) or reply.reason != "unknown-user":
                yield contradiction_of("impossible-reply", "a lookup cannot be rejected for this reason", SUBJECT, call)
                return
            missing = [self.by_id.get(command.actor)]  # type: ignore[union-attr]
        elif not isinstance(reply, spec.Users):
            yield contradiction_of("impossible-reply", "a lookup cannot return this type of reply", SUBJECT, call)
            return
        elif isinstance(command, spec.FindUser):
            if any(user.username != command.username for user in shown) or len(shown) > 1:
                yield contradiction_of("impossible-reply", NOT_REQUESTED, SUBJECT, call)
            missing = [] if shown else [self.by_name.get(command.username)]
        else:
            assert isinstance(command, spec.LookUpUsers)
            ids = [user.user_id for user in shown]
            if ids != sorted(set(ids) & set(command.user_ids)):
                yield contradiction_of("impossible-reply", NOT_REQUESTED, SUBJECT, call)
            missing = [self.by_id.get(user_id) for user_id in command.user_ids if user_id not in ids]

        for user in shown:
            for known, source in (self.by_id[user.user_id], self.by_name[user.username]):
                if known != user:
                    reason = f"user {known.user_id} is {known.username!r}, and user {user.user_id} {user.username!r}"
                    yield contradiction_of("diverged", reason, SUBJECT, source, call)
            if self.requested.get(user.username, _returned(call) + 1) > _returned(call):
                reason = f"the lookup returned {user.username!r} before any client requested its creation"
                yield contradiction_of("phantom-message", reason, SUBJECT, call)
        for user, source in filter(None, missing):
            if _returned(source) < call.operation.call:
                reason = f"user {user.user_id}, {user.username!r}, existed before the lookup that omits it was called"
                yield contradiction_of("stale-read", reason, SUBJECT, source, call)


def _learn(users: dict[Any, tuple[spec.User, Call]], key: int | str, user: spec.User, call: Call) -> None:
    """Store a user and the call that showed it in ``users[key]``, unless a different user is already stored there. If
    the same user is, keep the call that returned first."""
    known, other = users.setdefault(key, (user, call))
    if known == user and _returned(call) < _returned(other):
        users[key] = (user, call)


def _users_shown(call: Call) -> tuple[spec.User, ...]:
    if isinstance(call.reply, spec.UserCreated) and isinstance(call.command, spec.CreateUser):
        return (spec.User(call.reply.user_id, call.command.username),)
    return call.reply.items if isinstance(call.reply, spec.Users) else ()


def _returned(call: Call) -> float:
    return float("inf") if call.operation.ret is None else call.operation.ret


# --- direct chats ------------------------------------------------------------------------------------------------


def _duplicate_direct_chats(operations: Sequence[Operation]) -> Iterator[Contradiction]:
    """Yield the pairs of operations that got different direct chats for the same users."""
    first: dict[frozenset[Any], Operation] = {}
    for op in operations:
        if op.input[0] == "open_direct" and "chat_id" in _reply(op):
            users = frozenset((op.input[1].get("actor"), op.input[1].get("user_id")))
            other = first.setdefault(users, op)
            if _reply(other)["chat_id"] != _reply(op)["chat_id"]:
                reason = "the same users have two direct chats"
                yield contradiction_of("diverged", reason, SUBJECT, *map(Decoder().call, (other, op)))


# --- rejections --------------------------------------------------------------------------------------------------


def opaque_rejections(operations: Sequence[Operation]) -> Mapping[int, Operation]:
    """Return, by index, the rejections and redundant leaves whose replies withhold the chat's current length."""
    suspects = [
        op
        for op in operations
        if type(op.output) is dict
        and (kind := op.output.get("type")) in NO_OP
        and (kind == "rejected" or op.input[0] in LEAVES)
        and op.output.get("reason") != "unknown-chat"  # really decided at length 0
        and _caller(op)[0] is not None
    ]
    if not suspects:
        return {}
    # Chat, user and position of each leave or removal; the position is None if the reply was lost.
    left = {(*caller, _position_of_leave(op)) for caller, op in _leaves(operations)}
    return {
        op.index: op
        for op in suspects
        if (as_of := op.output.get("as_of")) == 0 or (*_caller(op), as_of) in left or (*_caller(op), None) in left
    }


def _position_of_leave(op: Operation) -> Any:
    seq = _reply(op).get("seq")
    return seq - 1 if type(seq) is int and op.input[1].get("kind") == "ban" else seq


def _leaves(operations: Sequence[Operation]) -> Iterator[tuple[Caller, Operation]]:
    """Yield each operation that may have caused a leave or removal, with the chat and the affected user."""
    for op in operations:
        f, request = op.input
        if type(request) is dict:
            is_removal = request.get("kind") in ("remove", "ban")
            if (is_removal or f in LEAVES) and _reply_type(op) not in NO_OP:
                yield (request.get("chat"), request.get("user_id" if is_removal else "actor")), op


def _stale_rejections(
    operations: Sequence[Operation], hidden: Mapping[int, Operation], uses: Counter[str | None]
) -> Iterator[Contradiction]:
    """Yield a stale-read violation for each rejection of a caller whom an earlier reply proved a member or a user."""
    rejected = {_caller(op) for op in hidden.values()}
    members: defaultdict[Caller, list[Operation]] = defaultdict(list)  # operations that show a membership
    leaves: defaultdict[Caller, list[Operation]] = defaultdict(list)  # removals, too
    created: dict[Any, Operation] = {}  # user -> its creation
    for op in operations:
        output = op.output
        kind = output.get("type") if type(output) is dict else None
        if kind == "user_created":
            created.setdefault(output.get("user_id"), op)
        elif kind == "chat_created":
            if not _is_repeated(op, uses):
                members[output.get("chat_id"), _caller(op)[1]].append(op)
        elif (
            kind not in (None, "rejected")
            and (caller := _caller(op)) in rejected
            and op.input[0] not in LEAVES
            and not _is_repeated(op, uses)
        ):
            members[caller].append(op)
    for caller, op in _leaves(operations):
        leaves[caller].append(op)
    decoder = Decoder()
    for op in hidden.values():
        if _is_repeated(op, uses):
            continue
        chat, user = _caller(op)
        if op.output.get("reason") == "unknown-user":
            shown = created.get(user)
            reason = f"user {user} was rejected as unknown after it had been created"
        elif op.output.get("reason") in (None, "not-a-member") and op.input[0] != "decline":
            before = (other for other in members[chat, user] if other.precedes(op))
            shown = max(before, key=lambda other: other.ret or 0, default=None)
            reason = f"user {user} was treated as a non-member, but had joined before and had not left"
            if shown and any(not (leave.precedes(shown) or op.precedes(leave)) for leave in leaves[chat, user]):
                continue  # the user may have left in between
        else:
            continue
        if shown is not None and shown.precedes(op):
            yield contradiction_of("stale-read", reason, f"chat {chat}", decoder.call(shown), decoder.call(op))


def _reply(op: Operation) -> Mapping[str, Any]:
    """Return the undecoded reply, or an empty mapping if there is none."""
    return op.output if type(op.output) is dict else {}


def _caller(op: Operation) -> Caller:
    request = op.input[1]
    return (request.get("chat"), request.get("actor")) if type(request) is dict else (None, None)


def _is_repeated(op: Operation, uses: Counter[str | None]) -> bool:
    """Return whether another operation has the same transaction id, so that the reply may be a stored response. The
    id's user and chat are ignored, which can only cause some checks to be skipped."""
    txn_id = op.input[1].get("txn_id") if type(op.input[1]) is dict else None
    return txn_id is not None and uses[txn_id] > 1


# --- deleted texts -------------------------------------------------------------------------------------------------

MessageKey: TypeAlias = tuple[Any, int | None]
"""A chat id and a sequence number, undecoded."""

DELETABLE = ("text", "reply", "react")
"""Kinds of messages that can be deleted."""

UNRESTRICTED_KIND = "react"
"""The kind of message that any member may send about any message, even a deleted one."""

BEYOND_ANY_CHAT = 2**62
"""No message has a sequence number this large."""

_identify = itemgetter("chat", "seq", "kind", "actor", "txn_id")


def _without_deleted_texts(operations: Sequence[Operation]) -> tuple[list[Contradiction], Sequence[Operation]]:
    """Return the contradictions about deleted texts, and the history with those texts emptied."""
    try:
        operations = _without_undeletable_targets(operations)
        deletions = _deletions(operations)
        if not deletions:
            return [], operations
        texts = _DeletedTexts(operations, deletions)
        return list(texts.contradictions()), list(texts.emptied())
    except DECODE_ERRORS:
        return [], operations  # the decoder reports the error


def _without_undeletable_targets(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Redirect the deletions of edits and reactions that got ``no-such-message``, and their retries."""
    targets, rejected = set[MessageKey](), []
    for op in operations:
        f, request = op.input if type(op.input) is tuple else ("", None)
        if f == "send_about" and _reply_type(op) == "posted" and request["kind"] in ("edit", "react"):
            targets.add((request["chat"], op.output["seq"]))
        elif f == "send_about" and _reply_type(op) == "rejected" and op.output["reason"] == "no-such-message":
            rejected += [request] if request["kind"] == "delete" else []
    if not rejected:
        return operations
    for op in operations:
        targets.update((op.input[1]["chat"], m["seq"]) for m in _messages_shown(op) if m["kind"] in ("edit", "react"))
    moved = {_identify(request) for request in rejected if (request["chat"], request["seq"]) in targets}
    return [
        replace(op, input=("send_about", op.input[1] | {"seq": BEYOND_ANY_CHAT + op.input[1]["seq"]}))
        if op.input[0] == "send_about" and _identify(op.input[1]) in moved
        else op
        for op in operations
    ]


def _deletions(operations: Sequence[Operation]) -> Mapping[MessageKey, list[Operation]]:
    """Return, for each message, the operations that deleted it or may have."""
    found: defaultdict[MessageKey, list[Operation]] = defaultdict(list)
    for op in operations:
        f, request = op.input if type(op.input) is tuple else ("", None)
        is_deletion = f == "send_about" and type(request) is dict and request.get("kind") == "delete"
        if is_deletion and _reply_type(op) != "rejected":
            found[request.get("chat"), request.get("seq")].append(op)
    return found


class _DeletedTexts:
    def __init__(self, operations: Sequence[Operation], deletions: Mapping[MessageKey, list[Operation]]) -> None:
        self._operations = operations
        self._deletions = deletions
        self._items: dict[str, Any] = {}  # by message id, without their texts
        # Chat, author and transaction id of each deleted message.
        self._transactions = {(chat, *writer) for chat, seq, writer in self._writers() if (chat, seq) in deletions}

    def _writers(self) -> Iterator[tuple[Any, int, tuple[Any, Any]]]:
        for op in self._operations:
            f, request = op.input
            if _reply_type(op) == "posted" and (f == "send" or request.get("kind") in DELETABLE):
                yield request["chat"], op.output["seq"], (request["actor"], request["txn_id"])
            for item in _messages_shown(op):
                if item["kind"] in DELETABLE:
                    yield request["chat"], item["seq"], (item["author"], item["txn_id"])

    def emptied(self) -> Iterator[Operation]:
        """Yield the operations as if the deleted texts had always been empty."""
        # An attempt of unknown outcome must stay the same request as its rejected retry.
        rejected = {
            _identify(op.input[1])
            for op in self._operations
            if op.input[0] == "send_about" and _reply_type(op) == "rejected"
            if op.output["reason"] != "transaction-reused"
        }
        for op in self._operations:
            f, request = op.input
            if f in ("send", "send_about"):
                is_edit = self._edited(op) in self._deletions
                if is_edit or (request["chat"], request["actor"], request["txn_id"]) in self._transactions:
                    if _reply_type(op) == "rejected" and op.output["reason"] == "transaction-reused":
                        continue
                    without = {"text" if f == "send" else "remark": ""}
                    if is_edit and (_reply_type(op) == "posted" or _identify(request) not in rejected):
                        without["kind"] = UNRESTRICTED_KIND
                    yield replace(op, input=(f, request | without))
                    continue
            items = _messages_shown(op)
            shown = [self._without_text(m) if self._key(request["chat"], m) in self._deletions else m for m in items]
            yield replace(op, output=op.output | {"items": shown}) if any(map(is_not, shown, items)) else op

    @staticmethod
    def _edited(op: Operation) -> MessageKey:
        """Return the key of the message that a request edits; for other requests, a key that matches none."""
        f, request = op.input
        return request["chat"], request["seq"] if f == "send_about" and request["kind"] == "edit" else None

    def _key(self, chat: Any, item: Any) -> MessageKey:
        """Return the key of the message whose deletion erases ``item``'s text: ``item``, or the message it edits."""
        if item["kind"] == "edit":
            return chat, int(item["text"].partition(" ")[0])
        return chat, item["seq"] if item["kind"] in DELETABLE else None

    def _without_text(self, item: Any) -> Any:
        """Return the message without its text. Equal messages share one object, for cheap comparison."""
        kind = UNRESTRICTED_KIND if item["kind"] == "edit" else item["kind"]
        emptied = item | {"kind": kind, "text": spec.without_text(item["kind"], item["text"])}
        known = self._items.setdefault(item["message_id"], emptied)
        return known if known == emptied else emptied

    def contradictions(self) -> Iterator[Contradiction]:
        """Yield a contradiction for each text shown or edited after its deletion, or missing before it."""
        for op in self._operations:
            for one in self._deletions.get(self._edited(op), ()) if _reply_type(op) == "posted" else ():
                if _reply_type(one) == "posted" and one.output["seq"] < op.output["seq"]:
                    reason = f"message {one.input[1]['seq']} was edited after its deletion"
                    yield _deleted_text_violation(reason, op.output, one, op)
            for item in _messages_shown(op):
                deletions = self._deletions.get(self._key(op.input[1]["chat"], item), ())
                if item["text"] != spec.without_text(item["kind"], item["text"]):
                    for one in deletions:
                        if _reply_type(one) == "posted" and item["seq"] < one.output["seq"] <= op.output["as_of"]:
                            reason = f"the text of message {item['seq']} is shown after its deletion"
                            yield _deleted_text_violation(reason, item, one, op)
                elif deletions and all(op.precedes(one) for one in deletions):
                    reason = f"the text of message {item['seq']} was missing before any client requested its deletion"
                    yield _deleted_text_violation(reason, item, op, deletions[0])


def _deleted_text_violation(reason: str, item: Any, *operations: Operation) -> Contradiction:
    return contradiction_of("deleted-text", reason, f"message {item['message_id']}", *map(Decoder().call, operations))


def _reply_type(op: Operation) -> Any:
    return op.output.get("type") if type(op.output) is dict else None


def _messages_shown(op: Operation) -> Sequence[Any]:
    return op.output["items"] if _reply_type(op) == "messages" else ()
