"""Simplifies a history at which a sweep is stuck, so that a search can refute it.

Guesses multiply, so a search could never take them all back. But no reply about one chat depends on another chat, or on
the number of users. So the other logs in which the sweep had to guess are left out, and the unseen texts of a chat
count as equal. If the history is invalid even then, it is invalid. This never shows that a history is valid.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from linearizability import Operation
from telegraft.harness.chat.oracle.commands import DIRECTORY, Target, is_reuse, log_of
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.history_records import Call, reply_record
from telegraft.harness.chat.oracle.proposer import Sweep
from telegraft.harness.chat.oracle.requests import Request
from telegraft.spec import chat as spec


def without_guessed_logs(requests: Sequence[Request], sweep: Sweep) -> Evidence | None:
    """Return the history without those logs, or None if there are none."""
    stuck = sweep.stuck
    assert stuck is not None
    evidence = stuck.evidence
    begun = (request for request in requests if request.not_before_ns <= stuck.call.end_ns)
    guessed = [request for request in begun if request.is_free or request.may_show_upgrade]
    if not guessed:
        return None

    # The stuck call may depend on its own chat, and on that of the entry for which the sweep is waiting. Those stay.
    chats: set[int] = set()
    for request in guessed:
        chats.update(request.stamps if request.call.target is Target.NEW_CHAT else [log_of(request.call.command)])
    chats -= {DIRECTORY, log_of(stuck.call.command), sweep.next_log()}

    # A reply that only says that a transaction id was in use lets a lost call have happened at any time.
    omitted = {other.call for request in guessed for other in request.transaction if is_reuse(other.call.reply)}
    omitted.discard(stuck.call)
    for call in evidence.calls:
        is_reused_creation = call.target is Target.NEW_CHAT and is_reuse(call.reply)  # perhaps of an omitted chat
        if is_reused_creation or log_of(call.command) in chats or getattr(call.reply, "chat_id", None) in chats:
            omitted.add(call)

    kept = [_without_chats(call, chats) for call in evidence.calls if call not in omitted]
    part = Evidence(kept, evidence.tick, counts_users=False)
    return part.relaxed(evidence.upgraded_ns) if evidence.is_relaxed else part


def _without_chats(call: Call, chats: set[int]) -> Operation:
    reply = call.reply
    if not isinstance(reply, spec.Chats) or chats.isdisjoint(item.chat_id for item in reply.items):
        return call.operation
    items = tuple(item for item in reply.items if item.chat_id not in chats)
    return replace(call.operation, output=reply_record(reply._replace(items=items)))


class AnyText:
    """The input of a lost send for which any of ``requests`` may stand in, also more than once."""

    def __init__(self) -> None:
        self.requests: dict[tuple[int, bool], Request] = {}  # by author, and by whether the text is empty


def with_equal_texts(requests: Sequence[Request]) -> list[Operation]:
    """Return operations in which the unseen sends to one chat are equal, so that a search tries only one of them."""
    by_chat: dict[int, AnyText] = defaultdict(AnyText)
    operations = []
    for request in requests:
        operation = request.operation()
        command = request.call.command
        if request.is_unseen_text and isinstance(command, spec.Send):
            by_chat[command.chat_id].requests.setdefault((command.actor, not command.text), request)
            operation = replace(operation, input=by_chat[command.chat_id])
        operations.append(operation)
    return operations
