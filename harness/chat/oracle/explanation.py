"""Explains the first impossible reply of a history, by comparing it with the replies of the specification.

This names the violations that no two replies show by themselves (see ``conflicts``). A reply that was right in an
earlier state is stale. Any other is named by how it differs from the right one.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from linearizability.limits import ticking
from linearizability.values import shorten
from telegraft.harness.chat.oracle.commands import (
    DIRECTORY,
    FIRST_RULES,
    NEW_ID,
    RULES_VERSIONS,
    Position,
    actor_of,
    is_rejected,
    is_reuse,
    log_of,
)
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.history_records import Call
from telegraft.harness.chat.oracle.requests import Request
from telegraft.harness.chat.oracle.state import State
from telegraft.harness.chat.oracle.step import fits, missing_entry, specified_reply, successors
from telegraft.harness.chat.oracle.wording import Anomaly, describe_order, describe_reply, entry_name
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

IGNORED_REJECTIONS = {
    "unknown-user": "unknown-actor",
    "not-a-member": "wrong-membership",
    "not-invited": "wrong-membership",
    "banned": "wrong-membership",
    "not-allowed": "beyond-rights",
    "not-the-author": "beyond-rights",
    "transaction-reused": "answer-changed",
    "username-taken": "duplicate",
}
"""The anomaly of a call that succeeded, by the reason for which the specification rejects it."""


class _Mismatch(NamedTuple):
    """The items of a reply and of the specification at the first index where they differ; None past a list's end."""

    shown: object
    right: object


def explain_reply(requests: Sequence[Request], order: Sequence[Request], state: State, stuck: Request) -> Anomaly:
    """Explain why ``order``, which leads to ``state``, cannot be continued up to the return of ``stuck``."""
    evidence = stuck.evidence
    if type(stuck.call.reply) in NEW_ID or missing_entry(state, stuck):
        # It may only be waiting for the write with the next id.
        next_id = evidence.next_id(state.last_id)
        authors = [one for one in requests if next_id in one.stamps and one.not_before_ns <= stuck.call.end_ns]
        if authors and stuck not in authors and not any(successors(state, author) for author in authors):
            stuck = max(authors, key=lambda author: author.call.is_answered)

    call = stuck.call
    if stuck.must_append or type(call.reply) in NEW_ID:
        return _impossible_entry(state, stuck)
    if missing := missing_entry(state, stuck):
        log, length = missing
        text = f"the reply counts {entry_name(log, length)}, which no call can have written by then"
        return Anomaly.of("phantom-message", log, text, call)
    return _impossible_observation(order, state, stuck)


def _impossible_entry(state: State, request: Request) -> Anomaly:
    """Explain why a write cannot append the entry that a reply shows."""
    call = request.call
    specified = specified_reply(state, request)
    entry = request.evidence.by_id.get(request.stamps[0])
    if entry is None:
        return _difference(request, specified)

    name = entry_name(entry.log, entry.seq)
    skipped_id = request.evidence.next_id(state.last_id)
    if skipped_id < entry.entry_id and type(specified) in NEW_ID and fits(request, state, specified):
        skipped = request.evidence.by_id[int(skipped_id)]
        text = f"{entry_name(skipped.log, skipped.seq)} has the id {skipped_id}, which no call can have assigned"
        return Anomaly.of("phantom-message", skipped.log, text, skipped.call)
    if type(specified) in NEW_ID and specified.as_of < entry.seq:
        text = f"{name} follows {entry_name(entry.log, specified.as_of)}, which no call can have written by then"
        return Anomaly.of("phantom-message", entry.log, text, call, entry.call)
    if call.is_answered:
        return _difference(request, specified)

    text = f"{name} exists, but the specification answers its request with '{describe_reply(specified)}'"
    return Anomaly.of(_name(call, specified), entry.log, text, call, entry.call)


def _impossible_observation(order: Sequence[Request], last: State, request: Request) -> Anomaly:
    """Explain a reply that appends nothing. It is compared at the last state that has the lengths that it reports.

    A list of members without Bob is stale if it was right until he joined. If it was never right, it is named by its
    difference from the list at the length that it reports.
    """
    call = request.call
    lengths = request.evidence.lengths.get(call, ())
    specified = None
    was_right = False
    outdated_by = None
    for state in _states(order, last, request):
        if missing_entry(state, request):
            continue

        reply = specified_reply(state, request)
        is_right = fits(request, replace(state, rules=last.rules), reply)
        if was_right and not is_right and state.appended:
            outdated_by = state.appended[-1]
        was_right = is_right
        if specified is None or all(state.service.length(log) == length or not length for log, length in lengths):
            specified = reply

    if specified == call.reply and call.is_no_op and log_of(call.command) != DIRECTORY:
        assert specified is not None
        visible = last.service.visible_reply(call.command, specified)
        if visible != specified and max(last.rules, request.evidence.oldest_rules) != FIRST_RULES:
            text = f"the reply tells a non-member the length {specified.as_of}, instead of {visible.as_of}"
            return Anomaly.of("impossible-reply", log_of(call.command), text, call)
    if outdated_by is not None and not is_reuse(call.reply):
        return _stale(request, outdated_by)
    return _difference(request, specified or specified_reply(last, request))


def _states(order: Sequence[Request], last: State, request: Request) -> list[State]:
    """Return the states on the way to ``last`` that may differ for a request, under the newest rules that get there."""
    log = log_of(request.call.command)
    writes = [taken for taken in order if not taken.only_reads]
    attempts = []
    for rules in reversed(RULES_VERSIONS):
        state = State(rules=rules)
        states = [state]
        for taken in ticking(writes, request.evidence.tick):
            following = successors(state, taken)
            if not following:
                break
            # An order does not say which id a free write took.
            state = next((one for one in following if last.service.has_user_or_chat(one.last_id)), following[0])
            if log == DIRECTORY or log_of(taken.call.command) in (log, DIRECTORY):
                states.append(state)
        else:
            return states
        attempts.append(states)
    return max(attempts, key=len)


def _stale(request: Request, missed: Position) -> Anomaly:
    call = request.call
    name = entry_name(missed.log, missed.seq)
    got = f"got '{describe_reply(call.reply)}', which was right only before {name}"
    witness = _call_that_shows(request.evidence, missed.message_id)
    if witness is None:
        return Anomaly.of("stale-read", missed.log, f"a call {got}", call)
    if witness.end_ns >= call.operation.call:  # other replies show that the entry was there
        return Anomaly.of("stale-read", missed.log, f"a call {got}", witness, call)

    text = describe_order(witness, f"showed {name}", call, got, "stale")
    return Anomaly("stale-read", missed.log, text, (witness, call))


def _call_that_shows(evidence: Evidence, entry_id: int) -> Call | None:
    """Return a call whose reply shows the entry with this id."""
    entry = evidence.by_id.get(entry_id)
    return entry.call if entry else None


def _difference(request: Request, specified: spec.Reply) -> Anomaly:
    """Explain a reply by the specification's, together with the call that shows the entry in question."""
    call = request.call
    reply = call.reply
    mismatch = _first_mismatch(reply, specified) if type(reply) is type(specified) else None
    if mismatch:
        shown = _describe_item(mismatch.shown)
        text = f"the reply has {shown} where the specification has {_describe_item(mismatch.right)}"
    else:
        text = f"the reply was '{describe_reply(reply)}', but the specification gives '{describe_reply(specified)}'"

    name = _name(call, specified)
    witness = None
    if name not in ("gap", "impossible-reply", "unknown-actor") and not is_reuse(reply):
        witness = _witness(request, specified, mismatch)
    return Anomaly.of(name, log_of(call.command), text, call, witness or call)


def _witness(request: Request, specified: spec.Reply, mismatch: _Mismatch | None) -> Call | None:
    """Return the call that shows what a reply gets wrong: an item, or else the last entry by the user in question.

    If a page has a wrong text, that is the send of the message. If a list of members lacks Bob, it is the call that
    shows his last entry in that chat, such as his join.
    """
    evidence = request.evidence
    command = request.call.command
    user = actor_of(command) or 0
    if is_rejected(request.call.reply, "unknown-user"):
        return _call_that_shows(evidence, user)

    match mismatch:
        case _Mismatch(right=spec.Message(message_id=entry_id) | spec.ChatSummary(chat_id=entry_id)):
            return _call_that_shows(evidence, entry_id)
        case _Mismatch(shown=spec.User(user_id=entry_id), right=spec.User()):
            return _call_that_shows(evidence, entry_id)
        case _Mismatch(shown=int()) | _Mismatch(right=int()):
            # Members are listed in ascending order, so the lower id is the one that the other list lacks.
            user = min(member for member in mismatch if isinstance(member, int))
        case _Mismatch():
            return None

    entries = evidence.by_position[log_of(command)]
    length = specified.as_of - 1 if type(specified) in NEW_ID else specified.as_of
    earlier = (entries[seq] for seq in range(length, 0, -1) if seq in entries)
    return next((entry.call for entry in earlier if entry.scope and entry.scope[1] == user), None)


def _items(reply: spec.Reply | None) -> tuple[object, ...]:
    return getattr(reply, "items", getattr(reply, "user_ids", ()))


def _first_mismatch(reply: spec.Reply | None, specified: spec.Reply) -> _Mismatch | None:
    pairs = zip((*_items(reply), None), (*_items(specified), None), strict=False)
    return next((_Mismatch(shown, right) for shown, right in pairs if shown != right), None)


def _describe_item(item: object) -> str:
    if isinstance(item, spec.Message):
        return f"message {item.seq} ({item.kind}, {shorten(repr(item.text))})"
    if isinstance(item, spec.ChatSummary):
        return (
            f"chat {item.chat_id} ({shorten(repr(item.name))}, topic {shorten(repr(item.topic))}, as of {item.as_of})"
        )
    if isinstance(item, spec.User):
        return f"user {item.user_id} ({shorten(repr(item.username))})"
    return "nothing" if item is None else f"user {item}"


def _name(call: Call, specified: spec.Reply) -> str:
    """Return the class of a reply that differs from the specified one."""
    reply = call.reply
    if isinstance(reply, spec.Rejected):
        is_member = is_rejected(reply, "not-a-member") and not isinstance(specified, spec.Rejected)
        return "wrong-membership" if is_member else "wrong-rejection"
    if isinstance(specified, spec.Rejected):
        if specified.reason == "no-such-message" and getattr(call.command, "kind", "") == "edit":
            return "deleted-text"
        return IGNORED_REJECTIONS.get(specified.reason, "unexplained")
    if isinstance(call.command, spec.Join | spec.Leave | spec.ListMembers):
        return "wrong-membership"
    if isinstance(specified, spec.ChatFound):
        return "duplicate"
    if isinstance(reply, spec.Users) and _lists_unrequested_users(call, reply):
        return "impossible-reply"
    if mismatch := _first_mismatch(reply, specified):
        return _name_of_wrong_item(mismatch.shown, mismatch.right)
    return "impossible-reply" if type(reply) is type(specified) else "unexplained"


def _lists_unrequested_users(call: Call, reply: spec.Users) -> bool:
    actor = spec.User(actor_of(call.command) or 0, "")
    _, requested = without_accounts.apply(spec.State((*reply.items, actor)), call.command)
    return not set(reply.items).issubset(_items(requested))


def _name_of_wrong_item(shown: object, right: object) -> str:
    if isinstance(shown, spec.ChatSummary) and isinstance(right, spec.ChatSummary) and shown.chat_id == right.chat_id:
        return "diverged" if shown.as_of == right.as_of else "torn-read"
    if isinstance(shown or right, spec.ChatSummary):
        return "wrong-membership"
    if right is None:
        return "phantom-message" if isinstance(shown, spec.User) else "impossible-reply"
    if not isinstance(right, spec.Message):
        return "diverged"
    if not isinstance(shown, spec.Message) or shown.seq != right.seq:
        return "gap"

    is_same_entry = shown._replace(text=right.text) == right
    has_text = right.kind in ("text", *spec.ABOUT)
    is_erased = spec.is_deleted(right) or shown == spec.erased(right)
    return "deleted-text" if is_same_entry and has_text and is_erased else "phantom-message"
