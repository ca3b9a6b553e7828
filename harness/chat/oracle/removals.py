"""Rewrites removals so that each write of a history names the kind of entry that it appends, as later stages assume.

The removal of a non-member who may still join appends ``uninvite``. If a read shows that entry, the request becomes the
equivalent ``uninvite``. If no read shows the entry, its kind is unknown, so the operation loses its outcome.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from harness.chat.oracle.history_records import DECODE_ERRORS
from linearizability import UNKNOWN, Operation, Outcome

ADMITTING = ("invite", "make_private")
"""The operations after which a chat can have non-members with a right to join."""


def with_explicit_removals(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Return the rewritten history."""
    try:
        managing = [op for op in operations if op.input[0] == "manage"]
        removals = [op for op in managing if op.input[1]["kind"] == "remove"]
        if not removals:
            return operations
        chats = {op.input[1]["chat"] for op in operations if op.input[0] in ADMITTING}
        chats &= {op.input[1]["chat"] for op in removals}
        shown = {
            (op.input[1]["chat"], item["author"], item["txn_id"]): item["kind"]
            for op in operations
            if op.input[0] == "read" and op.input[1]["chat"] in chats
            for item in _reply(op).get("items", ())
            if item["kind"] in ("remove", "uninvite")
        }
        rewritten = {op.index: _explicit(op, shown) for op in removals if op.input[1]["chat"] in chats}
    except DECODE_ERRORS:
        return operations  # a later stage reports the malformed operation
    return [rewritten.get(op.index, op) for op in operations] if rewritten else operations


def _explicit(op: Operation, shown: dict[tuple[Any, ...], str]) -> Operation:
    name, request = op.input
    kind = shown.get((request["chat"], request["actor"], request["txn_id"]))
    if kind is not None:
        return replace(op, input=(name, {**request, "kind": kind}))
    if _reply(op).get("type") == "posted":
        return replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    return op


def _reply(op: Operation) -> dict[str, Any]:
    return op.output.get("reply", op.output) if type(op.output) is dict else {}
