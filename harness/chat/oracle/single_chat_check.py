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
from typing import Any, NamedTuple

from harness.chat.oracle.commands import BY_NAME, NEW_ID, Target
from harness.chat.oracle.contradictions import Contradiction
from harness.chat.oracle.evidence import collect_evidence
from harness.chat.oracle.history_records import DECODE_ERRORS, parse_id
from harness.chat.oracle.log_partitions import contradiction_in
from harness.chat.oracle.total_order import check_total_order
from linearizability import UNKNOWN, Operation, Outcome
from linearizability.limits import interruptible_like, ticking
from spec import chat as spec

METHOD = "one chat at a time"

LONG = 20_000
"""The number of operations from which this check runs. The full check of fewer takes at most a second or two."""


def first_contradiction(operations: Sequence[Operation], tick: Callable[[], None]) -> Contradiction | None:
    """Return the earliest detectable contradiction within one chat, or None. ``operations`` must be in call order."""
    try:
        parts = _split_by_chat(operations, tick)
    except DECODE_ERRORS:
        return None  # the decoder reports the error

    # Splitting gains nothing with one chat. If stored responses may have expired, it is unsafe, because expiry
    # depends on the ids of all chats.
    if len(parts.by_chat) < 2 or parts.span_ms > spec.RETENTION_MS:
        return None

    violations: list[Contradiction] = []
    for chat, numbers in sorted(parts.by_chat.items()):
        part = interruptible_like([operations[number] for number in sorted(parts.creations + numbers)], operations)
        if check_total_order(part, tick) is not None:  # this chat is valid
            continue
        evidence = collect_evidence(part)
        if chat not in evidence.logs:
            continue
        violation = contradiction_in(evidence, chat)
        if violation is not None:
            violations.append(violation)
    return min(violations, key=lambda violation: violation.detected_ns, default=None)


class _Parts(NamedTuple):
    """The indices of a history's operations: those that create users or chats, and those on each chat."""

    creations: list[int]
    by_chat: dict[int, list[int]]
    span_ms: int  # between the lowest and the highest id


def _split_by_chat(operations: Sequence[Operation], tick: Callable[[], None]) -> _Parts:
    """Group the indices of the operations by chat, keeping the creations of users and chats separate.

    Failed operations and chat lists are left out. Raise one of ``DECODE_ERRORS`` if an operation is malformed.
    """
    creations: list[int] = []
    by_chat: dict[int, list[int]] = defaultdict(list)
    stamps_ms: set[int] = set()
    for number, op in enumerate(ticking(operations, tick)):
        name, request = op.input
        if op.outcome is Outcome.FAIL:
            continue
        if op.output is not UNKNOWN:
            stamps_ms.update(_stamps_ms(op.output))

        target = BY_NAME[name].target
        if target is Target.CHAT:
            by_chat[parse_id(request["chat"])].append(number)
        elif target is not Target.OWN_CHATS:
            creations.append(number)
    return _Parts(creations, by_chat, span_ms=max(stamps_ms, default=0) - min(stamps_ms, default=0))


def _stamps_ms(reply: Any) -> list[int]:
    """Return the millisecond timestamps in a reply's ids: the newly created id, or a page's first and last id."""
    records = [reply]
    if reply["type"] == "messages" and reply.get("items"):
        records = [reply["items"][0], reply["items"][-1]]

    stamps_ms = []
    for record in records:
        for id_field in NEW_ID.values():
            if id_field in record:
                stamps_ms.append(parse_id(record[id_field]) >> spec.TIME_SHIFT)
    return stamps_ms
