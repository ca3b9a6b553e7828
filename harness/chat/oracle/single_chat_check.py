"""Finds a violation in a long history quickly, by checking one chat at a time.

Theory of operation
-------------------
An invalid history is usually wrong in one place. The rules take ten times as long as ``total_order`` and need memory
for every reply, so the history is split first. Each part has the operations on one chat and all creations of users and
chats. Chat lists are omitted, which only removes constraints, so a contradiction in a part is one in the whole history.
The rules run only on the parts for which ``total_order`` finds no order.

The checker still confirms the contradiction, which may differ from the one that the full check would report. The full
check remains necessary for violations in the directory or across chats, those that only chat lists show or only the
search finds, and histories in which responses may have expired. Expiry depends on the ids of all chats, so it is
estimated here for the whole history, more conservatively than in ``evidence``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from harness.chat.oracle.commands import BY_NAME, NEW_ID, Target
from harness.chat.oracle.contradictions import Contradiction
from harness.chat.oracle.evidence import collect_evidence
from harness.chat.oracle.history_records import DECODE_ERRORS, parse_id
from harness.chat.oracle.projection import contradiction_in
from harness.chat.oracle.total_order import check_total_order
from linearizability import UNKNOWN, Operation, Outcome
from linearizability.limits import interruptible_like, ticking
from spec import chat as spec

METHOD = "one chat at a time"

LONG = 20_000
"""The number of operations from which this check runs. The full check of fewer takes at most a second or two."""


class _ByChat:
    """The operation numbers of a history, grouped by chat."""

    def __init__(self, operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        """Raise one of ``DECODE_ERRORS`` for a malformed record."""
        self._operations = operations
        self._creations: list[int] = []
        self._of_chat: dict[int, list[int]] = defaultdict(list)
        self._first_id = self._last_id = 0
        for number, op in enumerate(ticking(operations, tick)):
            f, request = op.input
            if op.outcome is Outcome.FAIL:
                continue
            if op.output is not UNKNOWN:
                self._note_ids(op.output)
            target = BY_NAME[f].target
            if target is Target.CHAT:
                self._of_chat[parse_id(request["chat"])].append(number)
            elif target is not Target.OWN_CHATS:
                self._creations.append(number)

    def _note_ids(self, reply: Any) -> None:
        items = reply.get("items") if reply["type"] == "messages" else None
        shown = (items[0], items[-1]) if items else (reply,)
        for record in shown:
            for field in NEW_ID.values():
                if field in record:
                    made = parse_id(record[field])
                    self._first_id = min(self._first_id or made, made)
                    self._last_id = max(self._last_id, made)

    @property
    def chats(self) -> list[int]:
        return sorted(self._of_chat)

    @property
    def responses_may_expire(self) -> bool:
        return (self._last_id >> spec.TIME_SHIFT) - (self._first_id >> spec.TIME_SHIFT) > spec.RETENTION_MS

    def part(self, chat: int) -> list[Operation]:
        """Return the operations on a chat and all creations of users and chats, in call order."""
        return [self._operations[number] for number in sorted([*self._creations, *self._of_chat[chat]])]


def first_contradiction(operations: Sequence[Operation], tick: Callable[[], None]) -> Contradiction | None:
    """Return the earliest detectable contradiction within one chat, or None. Requires call order."""
    try:
        by_chat = _ByChat(operations, tick)
    except DECODE_ERRORS:
        return None  # the decoder reports the error
    if len(by_chat.chats) < 2 or by_chat.responses_may_expire:
        return None
    found: list[Contradiction] = []
    for chat in by_chat.chats:
        part = interruptible_like(by_chat.part(chat), operations)
        if check_total_order(part, tick) is None:
            evidence = collect_evidence(part)
            contradiction = contradiction_in(evidence, chat) if chat in evidence.logs else None
            if contradiction is not None:
                found.append(contradiction)
    return min(found, key=lambda c: c.detected_ns, default=None)
