"""The data from which the browser draws a run: that of every report, and additions for the chat.

Theory of operation
-------------------
``linearizability.report.payload`` describes the layout. A run adds three columns to the operations (``txn``, ``node``,
``attempts``) and the messages that reads returned. Those are interned: all distinct messages are sorted by chat and
position, and a read holds runs ``[first, count]`` into that list. Where every replica agrees a read is one run; where
two reads saw different messages at one position, both are in the list, side by side.

    utc               [[from which time on, milliseconds since 1970 at time 0], ...]; empty if not recorded
    saw               operation -> runs of messages that it returned
    messages          [chat, seq, message_id, kind, author, txn_id, text]
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from harness.report.data import RecordedRun
from harness.report.operation_text import TEXT_COLUMNS, Names, messages_of, request
from linearizability.report.formatting import shortened, visible
from linearizability.report.log_length_plot import Stairs
from linearizability.report.payload import pack

_Message = tuple[int, int, str, str, str, str, str]  # chat, seq, message_id, kind, author, txn_id, text


def build(run: RecordedRun, logs: Sequence[Stairs]) -> dict[str, Any]:
    """The object described above, made of JSON types only."""
    seen = {
        str(position): [_message(item, run.group_of.get(op.index, -1)) for item in messages_of(op)]
        for position, op in enumerate(run.operations)
    }
    distinct = sorted({message for messages in seen.values() for message in messages})
    number = {message: position for position, message in enumerate(distinct)}
    more: dict[str, list[Any]] = {
        "txn": [visible(str(request(op).get("txn_id") or "")) for op in run.operations],
        "node": [run.noted(op, "node") or 0 for op in run.operations],
        "attempts": [run.noted(op, "attempts") or 0 for op in run.operations],
    }
    return pack(run, [op.index for op in run.core], logs, more) | {
        "utc": [[at_ns, start_us / 1000] for at_ns, start_us in run.wall_clock.steps],
        "saw": {position: _runs([number[m] for m in messages]) for position, messages in seen.items() if messages},
        "messages": [_shown(message, run.names) for message in distinct],
    }


def _message(item: Any, chat: int) -> _Message:
    """A message as recorded: the same one is in many reads, and is made presentable once."""
    seq = item["seq"] if isinstance(item.get("seq"), int) else 0
    message_id, kind, author, txn_id, text = (
        str(item.get(key, "")) for key in ("message_id", "kind", "author", "txn_id", "text")
    )
    return chat, seq, message_id, kind, author, txn_id, text


def _shown(message: _Message, names: Names) -> list[int | str]:
    chat, seq, message_id, kind, author, txn_id, text = message
    words = shortened(text, TEXT_COLUMNS)
    return [chat, seq, visible(message_id), visible(kind), names.user(author), visible(txn_id), visible(words)]


def _runs(numbers: list[int]) -> list[list[int]]:
    """``[4, 5, 6, 9]`` -> ``[[4, 3], [9, 1]]``."""
    runs: list[list[int]] = []
    for value in numbers:
        if runs and value == runs[-1][0] + runs[-1][1]:
            runs[-1][1] += 1
        else:
            runs.append([value, 1])
    return runs
