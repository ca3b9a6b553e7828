"""Rewrites removals so that each write of a history names the kind of entry that it appends, as later stages assume.

The removal of a non-member who may still join appends ``uninvite``. If a read shows that entry, the request becomes the
equivalent ``uninvite``. If no read shows the entry, its kind is unknown, so the operation loses its outcome.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from harness.chat.oracle.history_records import DECODE_ERRORS, without_outcome
from linearizability import Operation

ADMITTING = ("invite", "make_private")
"""The operations after which a chat can have non-members with a right to join."""


def with_explicit_removals(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Return the history with each ``remove`` request that really withdrew an invitation changed to ``uninvite``.

    If no read shows which of the two a successful request did, its outcome becomes unknown.
    """
    try:
        rewritten = _rewritten_removals(operations)
    except DECODE_ERRORS:
        return operations  # a later stage reports the malformed operation
    if not rewritten:
        return operations
    return [rewritten.get(op.index, op) for op in operations]


def _rewritten_removals(operations: Sequence[Operation]) -> dict[int, Operation]:
    """Return, by operation index, a replacement for each ``remove`` request that may have withdrawn an invitation."""
    removals = [op for op in _named(operations, "manage") if _request(op)["kind"] == "remove"]
    if not removals:
        return {}

    admitting_chats = {_request(op)["chat"] for op in _named(operations, *ADMITTING)}
    ambiguous = [op for op in removals if _request(op)["chat"] in admitting_chats]
    shown = _kinds_shown(operations, chats={_request(op)["chat"] for op in ambiguous})
    return {op.index: _with_actual_kind(op, shown) for op in ambiguous}


def _kinds_shown(operations: Sequence[Operation], chats: set[Any]) -> dict[tuple[Any, ...], str]:
    """Find the ``remove`` and ``uninvite`` messages that reads of ``chats`` returned.

    Return the kind of each message, keyed by its chat, author and transaction id.
    """
    kinds: dict[tuple[Any, ...], str] = {}
    for op in _named(operations, "read"):
        chat = _request(op)["chat"]
        if chat not in chats:
            continue
        for item in _reply(op).get("items", ()):
            if item["kind"] in ("remove", "uninvite"):
                kinds[chat, item["author"], item["txn_id"]] = item["kind"]
    return kinds


def _with_actual_kind(op: Operation, shown: dict[tuple[Any, ...], str]) -> Operation:
    """Return a ``remove`` operation with its kind set to that of the message it wrote, as found in ``shown``.

    If it wrote a message that no read shows, the kind cannot be known, so its outcome is made unknown instead.
    """
    name, request = op.input
    kind = shown.get((request["chat"], request["actor"], request["txn_id"]))
    if kind is not None:
        return replace(op, input=(name, {**request, "kind": kind}))
    if _reply(op).get("type") == "posted":
        return without_outcome(op)
    return op


def _named(operations: Sequence[Operation], *names: str) -> list[Operation]:
    return [op for op in operations if op.input[0] in names]


def _request(op: Operation) -> Any:
    _, request = op.input
    return request


def _reply(op: Operation) -> dict[str, Any]:
    return op.output.get("reply", op.output) if type(op.output) is dict else {}
