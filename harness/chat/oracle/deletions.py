"""Deleted messages: checks what answers show of their texts, and gives the engines a history without these texts.

Theory of operation
-------------------
A deletion empties the text of a message, and of its edits, in the state. So reads before it and after it show the
message differently, but the engines compare everything with one log that only grows. They get the history as if such a
text had been empty from the beginning, in every answer that shows it and in every request under its transaction. This
history says less, and it has an order exactly if the specification explains it. Requests that were refused because the
transaction was used for another text are left out; they changed nothing. A message without a text cannot be edited, so
its edits become reactions, which are entries of the same form.

The checks that are lost by that are made here: whether a read that knows of the deletion still shows a text, whether
one that returned before any client had asked for a deletion shows none, and whether a message was edited after its
deletion.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias

from harness.chat.oracle.contradictions import Contradiction, of_calls
from harness.chat.oracle.history_records import NOT_AS_RECORDED, Decoder
from linearizability import Operation
from spec import chat as spec

Place: TypeAlias = tuple[Any, int | None]
"""A chat and a sequence number, as they were recorded."""

DELETABLE = ("text", "reply")
"""Kinds of messages that can be deleted."""

WITHOUT_RULES = "react"
"""The kind of message that every member may send about every message, deleted or not."""


def without_deleted_texts(operations: Sequence[Operation]) -> tuple[list[Contradiction], Sequence[Operation]]:
    """The contradictions in the texts of deleted messages; and the history without these texts, the same sequence
    if nothing was deleted."""
    deletions = _deletions(operations)
    if not deletions:
        return [], operations
    try:
        texts = _Texts(operations, deletions)
        return list(texts.wrong()), list(texts.emptied())
    except NOT_AS_RECORDED:
        return [], operations  # the decoder reports the damage


def _deletions(operations: Sequence[Operation]) -> Mapping[Place, list[Operation]]:
    """By the place of a message: the operations that have deleted it, or may have."""
    found: defaultdict[Place, list[Operation]] = defaultdict(list)
    for op in operations:
        f, request = op.input if type(op.input) is tuple else ("", None)
        if f == "send_about" and type(request) is dict and request.get("kind") == "delete" and _told(op) != "rejected":
            found[request.get("chat"), request.get("seq")].append(op)
    return found


class _Texts:
    def __init__(self, operations: Sequence[Operation], deletions: Mapping[Place, list[Operation]]) -> None:
        self._operations = operations
        self._deletions = deletions
        self._items: dict[str, Any] = {}  # by message id, without their texts
        # The chat, the author and the transaction of each.
        self._transactions = {(chat, *writer) for chat, seq, writer in self._writers() if (chat, seq) in deletions}

    def _writers(self) -> Iterator[tuple[Any, int, tuple[Any, Any]]]:
        for op in self._operations:
            f, request = op.input
            if _told(op) == "posted" and (f == "send" or request.get("kind") == "reply"):
                yield request["chat"], op.output["seq"], (request["actor"], request["txn_id"])
            for item in _shown(op):
                if item["kind"] in DELETABLE:
                    yield request["chat"], item["seq"], (item["author"], item["txn_id"])

    def emptied(self) -> Iterator[Operation]:
        """The operations, as if the texts had been empty from the beginning."""
        for op in self._operations:
            f, request = op.input
            if f in ("send", "send_about"):
                is_edit = self._edited(op) in self._deletions
                if is_edit or (request["chat"], request["actor"], request["txn_id"]) in self._transactions:
                    if _told(op) == "rejected" and op.output["reason"] == "transaction-reused":
                        continue
                    without = {"text" if f == "send" else "remark": ""}
                    if is_edit and _told(op) != "rejected":
                        without["kind"] = WITHOUT_RULES
                    yield replace(op, input=(f, request | without))
                    continue
            items = _shown(op)
            are_gone = [self._place(request["chat"], item) in self._deletions for item in items]
            if any(are_gone):
                shown = [self._without_text(item) if gone else item for item, gone in zip(items, are_gone, strict=True)]
                yield replace(op, output=op.output | {"items": shown})
            else:
                yield op

    @staticmethod
    def _edited(op: Operation) -> Place:
        """The place of the message that a request wants to edit; for other requests, a place where no message is."""
        f, request = op.input
        return request["chat"], request["seq"] if f == "send_about" and request["kind"] == "edit" else None

    def _place(self, chat: Any, item: Any) -> Place:
        """The place of the message whose deletion empties this one: this one, or the one that it edits, if any."""
        if item["kind"] == "edit":
            return chat, int(item["text"].partition(" ")[0])
        return chat, item["seq"] if item["kind"] in DELETABLE else None

    def _without_text(self, item: Any) -> Any:
        """The message without its text: always the same object for the same message, so that comparing it is cheap."""
        kind = WITHOUT_RULES if item["kind"] == "edit" else item["kind"]
        emptied = item | {"kind": kind, "text": spec.without_text(item["kind"], item["text"])}
        known = self._items.setdefault(item["message_id"], emptied)
        return known if known == emptied else emptied

    def wrong(self) -> Iterator[Contradiction]:
        """Contradictions: texts shown after their deletion or missing before it, and edits after it."""
        for op in self._operations:
            for one in self._deletions.get(self._edited(op), ()) if _told(op) == "posted" else ():
                if _told(one) == "posted" and one.output["seq"] < op.output["seq"]:
                    yield _of(f"message {one.input[1]['seq']} was edited after its deletion", op.output, one, op)
            for item in _shown(op):
                deletions = self._deletions.get(self._place(op.input[1]["chat"], item), ())
                if item["text"] == spec.without_text(item["kind"], item["text"]):
                    if deletions and all(op.ret is not None and op.ret < one.call for one in deletions):
                        words = f"the text of message {item['seq']} had gone before anybody asked to delete it"
                        yield _of(words, item, op, *deletions[:1])
                    continue
                for one in deletions:
                    if _told(one) == "posted" and item["seq"] < one.output["seq"] <= op.output["as_of"]:
                        yield _of(f"the text of message {item['seq']} is shown after its deletion", item, one, op)


def _of(words: str, item: Any, *operations: Operation) -> Contradiction:
    decoder = Decoder()
    return of_calls("deleted-text", words, f"message {item['message_id']}", *map(decoder.call, operations))


def _told(op: Operation) -> Any:
    """The type of the answer; None if there was none."""
    return op.output.get("type") if type(op.output) is dict else None


def _shown(op: Operation) -> Sequence[Any]:
    """The messages that an operation's answer shows."""
    return op.output["items"] if _told(op) == "messages" else ()
