"""Reads the calls of a generic workload from its history, and quotes them."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from harness.run.keyed_workload import PROGRESS_KEY
from harness.run.recorder import NEMESIS
from harness.run.workload import Request
from linearizability import Operation
from linearizability.formats import jsonl
from linearizability.report.formatting import shortened

QUOTED_CHARACTERS = 60

VALUE_CHARACTERS = 40
"""Truncation length for requests and replies, since a set may have thousands of elements."""

TRANSACTION_CHARACTERS = 160
"""The same for a transaction, whose steps are all part of the evidence."""

ENDINGS = {"fail": "not done", "info": "no answer"}


def recorded_calls(history: Path, *, until_fault: bool = False) -> Iterator[tuple[str, Request, Any]]:
    """Yield the type, the request and any reply of each invocation and success.

    The small values of the progress key are left out, since they could be taken for a version number.
    """
    with history.open("rb") as lines:
        for line in lines:
            record: dict[str, Any] = msgspec.json.decode(line)
            if until_fault and record["process"] == NEMESIS:
                return
            if record["type"] not in ("invoke", "ok"):
                continue
            call = record["value"] if record["type"] == "ok" else {"request": record["value"]}
            request = Request.from_record(record["f"], call["request"])
            if not str(request.key).startswith(PROGRESS_KEY):
                yield record["type"], request, call.get("reply")


def operations_at(history: Path, indices: Collection[int]) -> list[Operation]:
    return [operation for operation in jsonl.read(history).operations if operation.index in indices]


def contradiction_lines(history: Path, core: Collection[int], labels: Mapping[int, str]) -> list[str]:
    """Return one line per operation that proves the violation, in order of completion. Pending ones come last.

    A transaction that has one of the ``labels`` is shown by that, which includes what it read.
    """
    calls: dict[Any, Mapping[str, Any]] = {}
    found: list[str] = []
    with history.open("rb") as lines:
        for record in map(msgspec.json.decode, lines):
            if record["type"] == "invoke" and record["index"] in core:
                calls[record["process"]] = record
            elif record["process"] in calls:
                call = calls.pop(record["process"])
                details = record["value"]
                ending = ENDINGS.get(record["type"], "answered")
                if record["type"] == "ok" and call["index"] not in labels:
                    ending += f" {_short(call['f'], details['reply'])}"
                found.append(
                    f"{_describe_call(call, labels)} to {record['time'] / 1e9:.3f} s, node {details['node']}: {ending}"
                )
    return found + [f"{_describe_call(call, labels)} s on: no answer" for call in calls.values()]


def _describe_call(call: Mapping[str, Any], labels: Mapping[int, str]) -> str:
    f, key, value = Request.from_record(call["f"], call["value"])
    request = f + ("" if value is None else f" {_short(f, value)}") + ("" if key is None else f" of key {key}")
    return f"#{call['index']} {labels.get(call['index'], request)}, from {call['time'] / 1e9:.3f}"


def _short(f: str, value: Any) -> str:
    text = json.dumps(value)
    limit = TRANSACTION_CHARACTERS if f == "txn" else VALUE_CHARACTERS
    return text if len(text) <= limit else f"{text[:limit]}..."


def quoted(value: object) -> str:
    return shortened(json.dumps(value, default=str), QUOTED_CHARACTERS)
