"""Removes the number of users from the replies of a history whose user directory is also changed by other clients.

Later stages treat the directory as an append-only log, but accounts that others create and close change its size in
both directions. Users that the history itself creates must stay open.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from harness.chat.oracle.history_records import DECODE_ERRORS, without_outcome
from linearizability import UNKNOWN, Operation

OPEN_DIRECTORY = "open_directory"
"""A key in a ``find_user`` request, by which a history declares that other clients create users and close accounts."""

ANY_SIZE = 2**62
"""As the ``as_of`` of a chat list: it claims nothing about the directory."""


def without_directory_sizes(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Return the history with its user counts rewritten, if it declares that other clients add or remove users.

    The real counts cannot be checked in that case, so the replies are changed to count only the users whose creation
    the history acknowledges. Any other history is returned unchanged.
    """
    try:
        lookups = (op.input for op in operations if op.input[0] == "find_user")
        if not any(request.get(OPEN_DIRECTORY) for _, request in lookups):
            return operations

        replies = (op.output for op in operations if op.output is not UNKNOWN)
        user_ids = sorted({reply["user_id"] for reply in replies if reply["type"] == "user_created"}, key=int)
        positions = {user_id: position for position, user_id in enumerate(user_ids, 1)}
        return [_without_directory_size(op, positions) for op in operations]
    except DECODE_ERRORS:
        return operations  # a later stage reports the malformed operation


def _without_directory_size(op: Operation, positions: dict[str, int]) -> Operation:
    """Return the operation with a reply that does not depend on the real number of users.

    ``positions`` numbers the users that the history creates, from 1 in id order.
    """
    reply = op.output
    if reply is UNKNOWN:
        return op
    if reply["type"] == "user_created":
        return replace(op, output=reply | {"as_of": positions[reply["user_id"]]})
    if reply["type"] == "chats":
        return replace(op, output=reply | {"as_of": ANY_SIZE})

    _, request = op.input
    if reply["type"] == "rejected" and "chat" not in request:
        # Such a rejection reports the number of users, and other clients may have caused it by closing registration.
        return without_outcome(op)
    return op
