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

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias

from harness.chat.oracle.commands import COMMANDS, REUSED, Target
from harness.chat.oracle.contradictions import Contradiction, contradiction_of
from harness.chat.oracle.directory_size import without_directory_sizes
from harness.chat.oracle.history_records import DECODE_ERRORS, Call, Decoder, without_outcome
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
    operations = without_directory_sizes(history)
    operations = with_explicit_removals(operations)
    wrong_texts, operations = _without_deleted_texts(operations)
    violations: Iterator[Contradiction] = iter(wrong_texts)

    lookups = [op for op in operations if isinstance(op.input, tuple) and op.input[0] in LOOKUPS]
    if lookups:
        operations = [op for op in operations if op.input[0] not in LOOKUPS]
        violations = chain(violations, _wrong_lookups(lookups, operations))

    rejected = opaque_rejections(operations)
    reopened = {op.index for op in operations if type(op.output) is dict and op.output.get("type") == "chat_found"}
    if not rejected and not reopened:
        return violations, operations

    txn_counts = Counter([op.input[1].get("txn_id") for op in operations if isinstance(op.input[1], dict)])
    stale_rejections = _stale_rejections(operations, rejected, txn_counts)
    violations = chain(violations, stale_rejections, _duplicate_direct_chats(operations))
    return violations, _without_operations(operations, rejected.keys() | reopened, txn_counts)


def _without_operations(
    operations: Sequence[Operation], indices: set[int], txn_counts: Counter[str | None]
) -> list[Operation]:
    """Return the history without the operations that have these indices.

    An operation that shares its transaction id stays, with an unknown outcome, because it may be the reason why another
    request was rejected. ``txn_counts`` holds the number of requests with each transaction id.
    """
    remaining = []
    for op in operations:
        if op.index not in indices:
            remaining.append(op)
        elif _is_repeated(op, txn_counts):
            remaining.append(without_outcome(op))
    return remaining


# --- lookups -----------------------------------------------------------------------------------------------------


def _wrong_lookups(lookups: Sequence[Operation], others: Sequence[Operation]) -> Iterator[Contradiction]:
    """Yield a contradiction for each user lookup whose reply is impossible or conflicts with another reply."""
    decoder = Decoder()
    answered = [decoder.call(op) for op in lookups if op.outcome is Outcome.OK and op.output is not UNKNOWN]
    if not answered:
        return

    creations = [decoder.call(op) for op in others if op.input[0] in USER_CREATIONS]
    directory = _Directory(creations, answered)
    for call in answered:
        yield from directory.contradictions(call)


class _Sighting(NamedTuple):
    """A user, and the operation whose reply shows it."""

    user: spec.User
    source: Call


class _Directory:
    """The users that creations and lookups show, each with the first operation that returned it."""

    def __init__(self, creations: Sequence[Call], lookups: Sequence[Call]) -> None:
        self.requested: dict[str, int] = {}  # name -> the earliest call that requested its creation
        for call in creations:
            assert isinstance(call.command, spec.CreateUser)
            name = call.command.username
            self.requested[name] = min(call.operation.call, self.requested.get(name, call.operation.call))

        self.by_id: dict[int, _Sighting] = {}
        self.by_name: dict[str, _Sighting] = {}
        for call in (*sorted(creations, key=_return_time), *sorted(lookups, key=_return_time)):
            for user in _users_shown(call):
                _record_sighting(self.by_id, user.user_id, user, call)
                _record_sighting(self.by_name, user.username, user, call)

    def contradictions(self, call: Call) -> Iterator[Contradiction]:
        """Yield each way in which a user lookup's reply is impossible or disagrees with other replies about users."""
        flaw = _reply_type_flaw(call)
        if flaw is not None:
            yield contradiction_of("impossible-reply", flaw, SUBJECT, call)
            return
        if not _shows_only_requested_users(call):
            yield contradiction_of("impossible-reply", NOT_REQUESTED, SUBJECT, call)

        for user in _users_shown(call):
            for known, source in (self.by_id[user.user_id], self.by_name[user.username]):
                if known != user:
                    reason = f"user {known.user_id} is {known.username!r}, and user {user.user_id} {user.username!r}"
                    yield contradiction_of("diverged", reason, SUBJECT, source, call)

            requested_ns = self.requested.get(user.username, math.inf)
            if requested_ns > _return_time(call):
                reason = f"the lookup returned {user.username!r} before any client requested its creation"
                yield contradiction_of("phantom-message", reason, SUBJECT, call)

        for user, source in self._omitted_by(call):
            if _return_time(source) < call.operation.call:
                reason = f"user {user.user_id}, {user.username!r}, existed before the lookup that omits it was called"
                yield contradiction_of("stale-read", reason, SUBJECT, source, call)

    def _omitted_by(self, call: Call) -> list[_Sighting]:
        """Return the users whom a lookup did not find, although another reply shows them."""
        command = call.command
        shown_ids = {user.user_id for user in _users_shown(call)}
        if isinstance(command, spec.FindUser):
            if shown_ids or command.username not in self.by_name:
                return []
            return [self.by_name[command.username]]

        assert isinstance(command, spec.LookUpUsers)
        if isinstance(call.reply, spec.Rejected):
            missing_ids = [command.actor]
        else:
            missing_ids = [user_id for user_id in command.user_ids if user_id not in shown_ids]
        return [self.by_id[user_id] for user_id in missing_ids if user_id in self.by_id]


def _reply_type_flaw(lookup: Call) -> str | None:
    """Return why a lookup cannot get its type of reply, or None if it can."""
    if isinstance(lookup.reply, spec.Users):
        return None
    if not isinstance(lookup.reply, spec.Rejected):
        return "a lookup cannot return this type of reply"
    if isinstance(lookup.command, spec.FindUser) or lookup.reply.reason != "unknown-user":
        return "a lookup cannot be rejected for this reason"
    return None


def _shows_only_requested_users(lookup: Call) -> bool:
    """Return whether a lookup shows no other users than it asks for, each once and in order."""
    command = lookup.command
    shown = _users_shown(lookup)
    if isinstance(command, spec.FindUser):
        return len(shown) <= 1 and all(user.username == command.username for user in shown)

    assert isinstance(command, spec.LookUpUsers)
    ids = [user.user_id for user in shown]
    return ids == sorted(set(ids) & set(command.user_ids))


def _record_sighting(users: dict[Any, _Sighting], key: int | str, user: spec.User, call: Call) -> None:
    """Record in ``users[key]`` that the reply to ``call`` shows ``user``.

    An existing record is replaced only by an earlier reply that shows the same user.
    """
    sighting = _Sighting(user, call)
    first = users.setdefault(key, sighting)
    if first.user == user and _return_time(call) < _return_time(first.source):
        users[key] = sighting


def _users_shown(call: Call) -> tuple[spec.User, ...]:
    if isinstance(call.reply, spec.UserCreated) and isinstance(call.command, spec.CreateUser):
        return (spec.User(call.reply.user_id, call.command.username),)
    if isinstance(call.reply, spec.Users):
        return call.reply.items
    return ()


def _return_time(call: Call) -> float:
    return math.inf if call.operation.ret is None else call.operation.ret


# --- direct chats ------------------------------------------------------------------------------------------------


def _duplicate_direct_chats(operations: Sequence[Operation]) -> Iterator[Contradiction]:
    """Yield the pairs of operations that got different direct chats for the same users."""
    first: dict[frozenset[Any], Operation] = {}
    for op in operations:
        name, request = op.input
        if name != "open_direct" or "chat_id" not in _reply(op):
            continue

        users = frozenset((request.get("actor"), request.get("user_id")))
        earlier = first.setdefault(users, op)
        if _reply(earlier)["chat_id"] != _reply(op)["chat_id"]:
            yield _violation("diverged", "the same users have two direct chats", SUBJECT, earlier, op)


# --- rejections --------------------------------------------------------------------------------------------------


def opaque_rejections(operations: Sequence[Operation]) -> Mapping[int, Operation]:
    """Return, by index, the rejections and redundant leaves whose replies withhold the chat's current length.

    A non-member must not learn that length, so it is told 0 or the position at which it last left the chat.
    """
    no_ops = [op for op in operations if type(op.output) is dict and op.output.get("type") in NO_OP]
    suspects = [op for op in no_ops if _may_withhold_length(op)]
    if not suspects:
        return {}

    departures = {(caller, _position_of_leave(op)) for caller, op in _leaves(operations)}
    opaque = {}
    for op in suspects:
        caller = _caller(op)
        as_of = op.output.get("as_of")
        left_at_unknown_position = (caller, None) in departures
        if as_of == 0 or (caller, as_of) in departures or left_at_unknown_position:
            opaque[op.index] = op
    return opaque


def _may_withhold_length(no_op: Operation) -> bool:
    """Return whether a ``rejected`` or ``unchanged`` reply may have gone to a non-member, hiding the chat's length."""
    if no_op.output["type"] == "unchanged" and no_op.input[0] not in LEAVES:
        return False
    if no_op.output.get("reason") == "unknown-chat":  # the reported length of 0 is the true one
        return False
    chat, _ = _caller(no_op)
    return chat is not None


def _position_of_leave(op: Operation) -> Any:
    """Return the position of the entry that ended a membership, or None if the reply was lost."""
    _, request = op.input
    seq = _reply(op).get("seq")
    if type(seq) is int and request.get("kind") == "ban":
        return seq - 1  # the removal precedes the ban
    return seq


def _leaves(operations: Sequence[Operation]) -> Iterator[tuple[Caller, Operation]]:
    """Yield each operation that may have caused a leave or removal, with the chat and the affected user."""
    for op in operations:
        name, request = op.input
        if type(request) is not dict:
            continue

        if request.get("kind") in ("remove", "ban"):
            user = request.get("user_id")
        elif name in LEAVES:
            user = request.get("actor")
        else:
            continue
        if _reply_type(op) not in NO_OP:
            yield (request.get("chat"), user), op


def _stale_rejections(
    operations: Sequence[Operation], rejections: Mapping[int, Operation], txn_counts: Counter[str | None]
) -> Iterator[Contradiction]:
    """Yield a stale read for each rejection that an earlier reply disproves.

    Either the caller was reported as unknown after its creation, or it was treated as a non-member after joining.
    """
    callers = _Callers(operations, {_caller(op) for op in rejections.values()}, txn_counts)
    for op in rejections.values():
        if _is_repeated(op, txn_counts):  # a stored response may legitimately be out of date
            continue

        name, _ = op.input
        chat, user = _caller(op)
        code = op.output.get("reason")  # None for a leave or decline that changed nothing
        if code == "unknown-user":
            proof = callers.creations.get(user)
            reason = f"user {user} was rejected as unknown after it had been created"
        elif code in (None, "not-a-member") and name != "decline":
            proof = callers.proof_of_membership(op)
            reason = f"user {user} was treated as a non-member, but had joined before and had not left"
        else:
            continue

        if proof is not None and proof.precedes(op):
            yield _violation("stale-read", reason, f"chat {chat}", proof, op)


class _Callers:
    """The operations that show when the ``rejected`` callers were created, were members, and may have left."""

    def __init__(self, operations: Sequence[Operation], rejected: set[Caller], txn_counts: Counter[str | None]) -> None:
        """Index the user creations, the leaves, and the replies that show a ``rejected`` caller to be a member."""
        self.creations: dict[Any, Operation] = {}  # by user
        self._as_member: defaultdict[Caller, list[Operation]] = defaultdict(list)
        self._leaves: defaultdict[Caller, list[Operation]] = defaultdict(list)  # removals, too

        for op in operations:
            reply = op.output
            reply_type = reply.get("type") if type(reply) is dict else None
            if reply_type in (None, "rejected"):
                continue
            if reply_type == "user_created":
                self.creations.setdefault(reply.get("user_id"), op)
                continue

            caller = _caller(op)
            if reply_type == "chat_created":
                _, creator = caller
                caller = (reply.get("chat_id"), creator)
            # A retry proves nothing, because its stored response may be older than a leave.
            if caller in rejected and op.input[0] not in LEAVES and not _is_repeated(op, txn_counts):
                self._as_member[caller].append(op)

        for caller, op in _leaves(operations):
            self._leaves[caller].append(op)

    def proof_of_membership(self, op: Operation) -> Operation | None:
        """Return an earlier operation that proves that the caller was a member throughout ``op``, if there is one."""
        caller = _caller(op)
        earlier = [other for other in self._as_member[caller] if other.precedes(op)]
        if not earlier:
            return None

        latest = max(earlier, key=lambda other: other.ret or 0)
        for leave in self._leaves[caller]:
            if not leave.precedes(latest) and not op.precedes(leave):
                return None  # the user may have left in between
        return latest


def _violation(anomaly: str, reason: str, subject: str, *operations: Operation) -> Contradiction:
    """Decode the operations, and return a contradiction stating that their replies cannot all be correct."""
    decoder = Decoder()
    calls = [decoder.call(op) for op in operations]
    return contradiction_of(anomaly, reason, subject, *calls)


def _reply(op: Operation) -> Mapping[str, Any]:
    """Return the undecoded reply, or an empty mapping if there is none."""
    return op.output if type(op.output) is dict else {}


def _caller(op: Operation) -> Caller:
    request = op.input[1]
    if type(request) is not dict:
        return None, None
    return request.get("chat"), request.get("actor")


def _is_repeated(op: Operation, txn_counts: Counter[str | None]) -> bool:
    """Return whether another operation has the same transaction id, so that the reply may be a stored response.

    Equal ids of different users or chats count too. That is safe: it can only cause some checks to be skipped.
    """
    request = op.input[1]
    if type(request) is not dict:
        return False
    txn_id = request.get("txn_id")
    return txn_id is not None and txn_counts[txn_id] > 1


# --- deleted texts -------------------------------------------------------------------------------------------------

MessageKey: TypeAlias = tuple[Any, int | None]
"""A chat id and a sequence number, undecoded."""

DELETABLE = ("text", "reply", "react")
"""Kinds of messages that can be deleted."""

UNDELETABLE = ("edit", "react")
"""Kinds of messages whose deletion may be rejected. Reactions are also in ``DELETABLE``: it depends on the release."""

UNRESTRICTED_KIND = "react"
"""The kind of message that any member may send about any message, even a deleted one."""

BEYOND_ANY_CHAT = 2**62
"""No message has a sequence number this large."""

_request_key = itemgetter("chat", "seq", "kind", "actor", "txn_id")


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
    """Return the history with each rejected deletion of an edit or reaction aimed at a nonexistent message instead.

    Deleting an edit is rejected with ``no-such-message``, as was deleting a reaction in earlier releases. The later
    checks would expect success, because they use the current rules and see edits of deleted messages as reactions.
    """
    undeletable: set[MessageKey] = set()
    rejected = []
    for op in _about_messages(operations):
        _, request = op.input
        if _reply_type(op) == "posted" and request["kind"] in UNDELETABLE:
            undeletable.add((request["chat"], op.output["seq"]))
        elif _rejection(op) == "no-such-message" and request["kind"] == "delete":
            rejected.append(request)
    if not rejected:
        return operations

    # Reads also show edits and reactions whose own replies were lost.
    for op in operations:
        _, request = op.input
        for item in _messages_shown(op):
            if item["kind"] in UNDELETABLE:
                undeletable.add((request["chat"], item["seq"]))

    deletions = {_request_key(request) for request in rejected if (request["chat"], request["seq"]) in undeletable}
    return _redirected(operations, deletions)


def _redirected(operations: Sequence[Operation], deletions: set[Any]) -> list[Operation]:
    """Return the history with each request in ``deletions`` changed to name a message that does not exist."""
    redirected = []
    for op in operations:
        name, request = op.input
        if name == "send_about" and _request_key(request) in deletions:
            op = replace(op, input=(name, request | {"seq": BEYOND_ANY_CHAT + request["seq"]}))
        redirected.append(op)
    return redirected


def _about_messages(operations: Sequence[Operation]) -> list[Operation]:
    """Return the operations that reply to, edit, delete or react to a message."""
    return [op for op in operations if type(op.input) is tuple and op.input[0] == "send_about"]


def _deletions(operations: Sequence[Operation]) -> Mapping[MessageKey, list[Operation]]:
    """Return, for each message, the operations that deleted it or may have."""
    deletions: defaultdict[MessageKey, list[Operation]] = defaultdict(list)
    for op in _about_messages(operations):
        _, request = op.input
        is_deletion = type(request) is dict and request.get("kind") == "delete"
        if is_deletion and _reply_type(op) != "rejected":
            deletions[request.get("chat"), request.get("seq")].append(op)
    return deletions


class _DeletedTexts:
    """Checks the texts of a history's deleted messages, and removes them from it."""

    def __init__(self, operations: Sequence[Operation], deletions: Mapping[MessageKey, list[Operation]]) -> None:
        self._operations = operations
        self._deletions = deletions
        self._items: dict[str, Any] = {}  # by message id, without their texts
        # Chat, author and transaction id of each deleted message.
        self._transactions = {(chat, *writer) for chat, seq, writer in self._writers() if (chat, seq) in deletions}

    def _writers(self) -> Iterator[tuple[Any, int, tuple[Any, Any]]]:
        """Yield the chat, the position, and the author and transaction id of each message that can be deleted."""
        for op in self._operations:
            name, request = op.input
            if _reply_type(op) == "posted" and (name == "send" or request.get("kind") in DELETABLE):
                yield request["chat"], op.output["seq"], (request["actor"], request["txn_id"])
            for item in _messages_shown(op):
                if item["kind"] in DELETABLE:
                    yield request["chat"], item["seq"], (item["author"], item["txn_id"])

    def emptied(self) -> Iterator[Operation]:
        """Yield the operations as if the deleted texts had always been empty.

        An empty message cannot be edited, so edits of deleted messages become reactions, unless they were rejected.
        """
        # Collect the rejected requests first: an unanswered attempt must remain identical to its rejected retry.
        rejected = set()
        for op in _about_messages(self._operations):
            _, request = op.input
            if _rejection(op) not in (None, REUSED):
                rejected.add(_request_key(request))

        for op in self._operations:
            name, request = op.input
            if name not in ("send", "send_about"):
                yield self._with_emptied_page(op)
                continue

            edits_deleted = self._edited(op) in self._deletions
            wrote_deleted = (request["chat"], request["actor"], request["txn_id"]) in self._transactions
            if not edits_deleted and not wrote_deleted:
                yield op
                continue
            if _rejection(op) == REUSED:  # without its text, it would be a correct retry
                continue

            text_field = "text" if name == "send" else "remark"
            changes = {text_field: ""}
            if edits_deleted and (_reply_type(op) == "posted" or _request_key(request) not in rejected):
                changes["kind"] = UNRESTRICTED_KIND
            yield replace(op, input=(name, request | changes))

    def _with_emptied_page(self, op: Operation) -> Operation:
        """Return the operation without the deleted texts that its reply shows."""
        _, request = op.input
        page = []
        is_changed = False
        for item in _messages_shown(op):
            if self._key(request["chat"], item) in self._deletions:
                item = self._without_text(item)
                is_changed = True
            page.append(item)

        if not is_changed:
            return op
        return replace(op, output=op.output | {"items": page})

    @staticmethod
    def _edited(op: Operation) -> MessageKey:
        """Return the key of the message that a request edits; for other requests, a key that matches none."""
        name, request = op.input
        if name == "send_about" and request["kind"] == "edit":
            return request["chat"], request["seq"]
        return request["chat"], None

    def _key(self, chat: Any, item: Any) -> MessageKey:
        """Return the key of the message whose deletion erases ``item``'s text: ``item``, or the message it edits."""
        if item["kind"] == "edit":
            edited_seq, _, _ = item["text"].partition(" ")
            return chat, int(edited_seq)
        if item["kind"] in DELETABLE:
            return chat, item["seq"]
        return chat, None

    def _without_text(self, item: Any) -> Any:
        """Return the message without its text. Equal messages share one object, for cheap comparison."""
        kind = UNRESTRICTED_KIND if item["kind"] == "edit" else item["kind"]
        emptied = item | {"kind": kind, "text": spec.without_text(item["kind"], item["text"])}
        known = self._items.setdefault(item["message_id"], emptied)
        return known if known == emptied else emptied

    def contradictions(self) -> Iterator[Contradiction]:
        """Yield a contradiction for each text shown or edited after its deletion, or missing before it."""
        for op in self._operations:
            reply_type = _reply_type(op)
            if reply_type == "posted":
                yield from self._late_edit(op)
            elif reply_type == "messages":
                yield from self._wrong_texts(op)

    def _late_edit(self, write: Operation) -> Iterator[Contradiction]:
        """Yield a contradiction if a successful write edits a message that was already deleted."""
        chat, seq = self._edited(write)
        for deletion in self._deletions.get((chat, seq), ()):
            if _reply_type(deletion) == "posted" and deletion.output["seq"] < write.output["seq"]:
                reason = f"message {seq} was edited after its deletion"
                yield _deleted_text_violation(reason, write.output, deletion, write)

    def _wrong_texts(self, read: Operation) -> Iterator[Contradiction]:
        """Yield a contradiction for each text that a page shows after its deletion, or lacks before it."""
        _, request = read.input
        for item in read.output["items"]:
            deletions = self._deletions.get(self._key(request["chat"], item), ())
            has_text = item["text"] != spec.without_text(item["kind"], item["text"])
            if has_text:
                for deletion in deletions:
                    is_acknowledged = _reply_type(deletion) == "posted"
                    if is_acknowledged and item["seq"] < deletion.output["seq"] <= read.output["as_of"]:
                        reason = f"the text of message {item['seq']} is shown after its deletion"
                        yield _deleted_text_violation(reason, item, deletion, read)
            elif deletions and all(read.precedes(deletion) for deletion in deletions):
                reason = f"the text of message {item['seq']} was missing before any client requested its deletion"
                yield _deleted_text_violation(reason, item, read, deletions[0])


def _deleted_text_violation(reason: str, item: Any, *operations: Operation) -> Contradiction:
    return _violation("deleted-text", reason, f"message {item['message_id']}", *operations)


def _rejection(op: Operation) -> Any:
    """Return the reason for which an operation was rejected, or None."""
    if _reply_type(op) != "rejected":
        return None
    return op.output["reason"]


def _reply_type(op: Operation) -> Any:
    return op.output.get("type") if type(op.output) is dict else None


def _messages_shown(op: Operation) -> Sequence[Any]:
    return op.output["items"] if _reply_type(op) == "messages" else ()
