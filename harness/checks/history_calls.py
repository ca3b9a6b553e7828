"""Reads the calls of a generic workload from its history, and quotes them."""

import json
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from linearizability import Operation
from linearizability.formats import jsonl
from linearizability.report.fault_intervals import Fault, FaultPairing
from linearizability.shared_output.formatting import plural, shortened
from linearizability.values import as_value
from telegraft.harness.workloads.keyed_workload import PROGRESS_KEY
from telegraft.harness.workloads.recorder import NEMESIS
from telegraft.harness.workloads.workload import Request

QUOTED_CHARACTERS = 60

VALUE_CHARACTERS = 40
"""Truncation length for requests and replies, since a set may have thousands of elements."""

TRANSACTION_CHARACTERS = 160
"""The same for a transaction, whose steps are all part of the evidence."""

PLAIN_UPDATES = ("add", "remove", "write", "enqueue")
"""Their replies need no value."""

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


def recorded_faults(history: Path) -> tuple[Fault, ...]:
    pairing = FaultPairing()
    with history.open("rb") as lines:
        for record in map(msgspec.json.decode, lines):
            if record["process"] == NEMESIS:
                pairing.add(record["time"], record["f"], record["value"])
    return pairing.faults()


def operations_at(history: Path, indices: Collection[int]) -> list[Operation]:
    return [operation for operation in jsonl.read(history).operations if operation.index in indices]


def contradiction_lines(history: Path, core: Collection[int], labels: Mapping[int, str]) -> list[str]:
    """Return one line per operation that proves the violation, in order of completion. Pending ones come last.

    A transaction that has one of the ``labels`` is shown by that, which includes what it read.
    """
    calls: dict[Any, Mapping[str, Any]] = {}
    found: list[str] = []
    answered: list[Request] = []
    with history.open("rb") as lines:
        for record in map(msgspec.json.decode, lines):
            if record["type"] == "invoke" and record["index"] in core:
                calls[record["process"]] = record
            elif record["process"] in calls:
                call = calls.pop(record["process"])
                details = record["value"]
                ending = ENDINGS.get(record["type"], "answered")
                if record["type"] == "ok" and call["index"] not in labels:
                    request = Request.from_record(call["f"], call["value"])
                    ending = _describe_reply(request, details["reply"], answered)
                    answered.append(request)
                found.append(
                    f"{_describe_call(call, labels)} to {record['time'] / 1e9:.3f} s, node {details['node']}: {ending}"
                )
    return found + [f"{_describe_call(call, labels)} s on: no answer" for call in calls.values()]


def _describe_reply(request: Request, reply: Any, earlier: Collection[Request]) -> str:
    """A truncated set cannot show that an element is absent, so name those of the ``earlier`` adds that it lacks."""
    if reply is None and request.f in PLAIN_UPDATES:
        return "acknowledged"
    text = _short(request.f, reply)
    if isinstance(reply, list) and text.endswith("..."):
        added = [value for f, key, value in earlier if f == "add" and key == request.key]
        if absent := [quoted(value) for value in added if as_value(value) not in map(as_value, reply)]:
            text = f"{plural(len(reply), 'element')}, without {', '.join(absent)}"
    return f"answered {text}"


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
