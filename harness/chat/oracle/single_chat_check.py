"""One chat at a time: finds the violation in a long history in a fraction of the time that the whole would take.

Theory of operation
-------------------
A history without an order (``whole``) is mostly wrong in one place. Finding the reason (``contradictions``) takes ten
times as long as finding that there is no order, and memory for every reply. So the history is divided first: each chat
gets the operations on it, with all that created users and chats. The other operations touch neither this chat nor the
directory, so a contradiction in such a part is one of the whole history. ``whole`` decides each part once more, and the
reason is looked for only in parts without an order.

*Lists of chats* speak of many chats, and are left out: that makes a history say less, and never more.

*Limits.* Some violations are left to the partitions, which check everything: those in the directory or between chats,
those that only lists show or only a search finds, and all in histories in which answers may have expired. Expiry
depends on the ids of all chats, so it is decided here for the whole history, and more strictly than there.

The contradiction that comes out is judged by the checker like any other: this module only chooses where to look. Of
several it may be another than the partitions would have named.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from harness.chat.oracle.commands import BY_NAME, NEW_ID, About
from harness.chat.oracle.contradictions import Contradiction
from harness.chat.oracle.history_records import NOT_AS_RECORDED, id_of
from harness.chat.oracle.projection import contradiction_in, knowledge_of
from harness.chat.oracle.total_order import check_whole
from linearizability import UNKNOWN, Operation, Outcome
from linearizability.limits import ticking, watched_like
from spec import chat as spec

METHOD = "one chat at a time"

LONG = 20_000
"""Number of operations. A shorter history is checked as a whole: that takes no more than a second or two, and finds the
contradiction that could be noticed first."""


class _Divided:
    """A history by chat: numbers of operations, ascending."""

    def __init__(self, operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        """Raises one of ``NOT_AS_RECORDED`` for a damaged record."""
        self._operations = operations
        self._creations: list[int] = []
        self._of_chat: dict[int, list[int]] = defaultdict(list)
        self._first_id = self._last_id = 0
        for number, op in enumerate(ticking(operations, tick)):
            f, request = op.input
            if op.outcome is Outcome.FAIL:
                continue
            if op.output is not UNKNOWN:
                self._take_ids(op.output)
            about = BY_NAME[f].about
            if about is About.CHAT:
                self._of_chat[id_of(request["chat"])].append(number)
            elif about is not About.OWN_CHATS:
                self._creations.append(number)

    def _take_ids(self, reply: Any) -> None:
        items = reply.get("items") if reply["type"] == "messages" else None
        shown = (items[0], items[-1]) if items else (reply,)
        for told in shown:
            for field in NEW_ID.values():
                if field in told:
                    made = id_of(told[field])
                    self._first_id = min(self._first_id or made, made)
                    self._last_id = max(self._last_id, made)

    @property
    def chats(self) -> list[int]:
        return sorted(self._of_chat)

    @property
    def answers_may_expire(self) -> bool:
        return (self._last_id >> spec.TIME_SHIFT) - (self._first_id >> spec.TIME_SHIFT) > spec.RETENTION_MS

    def about(self, chat: int) -> list[Operation]:
        """The operations on a chat, and those that created users and chats; in the order of their calls."""
        return [self._operations[number] for number in sorted([*self._creations, *self._of_chat[chat]])]


def first_contradiction(operations: Sequence[Operation], tick: Callable[[], None]) -> Contradiction | None:
    """The contradiction within a single chat that could be noticed first; None if none was found.

    ``operations`` in the order of their calls.
    """
    try:
        divided = _Divided(operations, tick)
    except NOT_AS_RECORDED:
        return None  # the decoder reports the damage
    if len(divided.chats) < 2 or divided.answers_may_expire:
        return None
    found: list[Contradiction] = []
    for chat in divided.chats:
        about = watched_like(divided.about(chat), operations)
        if check_whole(about, tick) is None:
            knowledge = knowledge_of(about)
            contradiction = contradiction_in(knowledge, chat) if chat in knowledge.logs else None
            if contradiction is not None:
                found.append(contradiction)
    return min(found, key=lambda c: c.noticed_ns, default=None)
