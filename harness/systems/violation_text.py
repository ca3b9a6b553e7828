"""Describes a violation in a run with a generic workload: the lost writes and the contradicting operations."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from linearizability import Operation, Outcome, models
from linearizability.formats import jsonl
from linearizability.models.keyed import Keyed
from linearizability.report.headline import faults_at
from linearizability.report.history_view import HistoryView
from linearizability.report.violation_counts import violations

SAME_EPISODE_S = 2.0
"""Acknowledgements of one node that are further apart belong to different episodes."""

MODELS = {"add": "set", "enqueue": "unordered-queue"}
"""Maps a write operation to its model."""


VALUE_CHARACTERS = 40
"""Truncation length for requests and replies, since a set may have thousands of elements."""

ENDINGS = {"fail": "not done", "info": "no answer"}


class Write(NamedTuple):
    """A write that a node acknowledged, with the time of the acknowledgment and the node's number, if known."""

    operation: Operation
    at_s: float
    node: int | None


def lost_writes(history: Path) -> str:
    """Describe the acknowledged writes that a set or a queue has lost; empty if there are none.

    A register never counts as losing a write, because its value may have been overwritten."""
    recorded = jsonl.read(history)
    writes = [op for op in recorded.operations if op.input[0] in MODELS and op.outcome is Outcome.OK]
    if not writes:
        return ""
    f = writes[0].input[0]
    found = violations(Keyed(models.find(MODELS[f]), "key"), recorded.operations)
    lost = [op for anomaly, op in found if anomaly == "lost-write"]
    if not lost:
        return ""
    message = f"{len(lost):,} of {len(writes):,} acknowledged {f}s {'is' if len(lost) == 1 else 'are'} missing; "
    worst = max(_episodes(history, lost), key=len)
    who = "an unknown node" if worst[0].node is None else f"node {worst[0].node}"
    if len(worst) == 1:
        message += f"{'it' if len(lost) == 1 else 'one'} was acknowledged by {who} at {worst[0].at_s:.1f} s"
    else:
        share = "all" if len(worst) == len(lost) else f"{len(worst):,}"
        message += f"{share} of them were acknowledged by {who} between {worst[0].at_s:.1f} and {worst[-1].at_s:.1f} s"
    recording = HistoryView(recorded)
    faults = faults_at(recording.faults, [write.operation for write in worst], recording.origin).active
    return f"{message}, during: {'; '.join(faults)}" if faults else message


def _episodes(history: Path, lost: Iterable[Operation]) -> list[list[Write]]:
    """Group lost writes by acknowledging node, starting a new group after a pause longer than ``SAME_EPISODE_S``."""
    with history.open("rb") as lines:
        replies = (record for record in map(msgspec.json.decode, lines) if record["type"] == "ok")
        nodes = {(reply["process"], reply["time"]): reply["value"].get("node") for reply in replies}
    writes = (Write(op, op.ret / 1e9, nodes[op.process, op.ret]) for op in lost if op.ret is not None)
    found: list[list[Write]] = []
    for write in sorted(writes, key=lambda write: (write.node or 0, write.at_s)):
        if not found or found[-1][-1].node != write.node or write.at_s - found[-1][-1].at_s > SAME_EPISODE_S:
            found.append([])
        found[-1].append(write)
    return found


def contradiction_lines(history: Path, core: Collection[int]) -> list[str]:
    """Return one line per operation that proves the violation, in order of completion. Pending ones come last."""
    calls: dict[Any, Mapping[str, Any]] = {}
    found: list[str] = []
    with history.open("rb") as lines:
        for record in map(msgspec.json.decode, lines):
            if record["type"] == "invoke" and record["index"] in core:
                calls[record["process"]] = record
            elif record["process"] in calls:
                call, details = calls.pop(record["process"]), record["value"]
                ending = ENDINGS.get(record["type"]) or f"answered {_short(details['reply'])}"
                found.append(
                    f"{_describe_call(call)} to {record['time'] / 1e9:.3f} s, node {details['node']}: {ending}"
                )
    return found + [f"{_describe_call(call)} s on: no answer" for call in calls.values()]


def _describe_call(call: Mapping[str, Any]) -> str:
    request = call["value"]
    value = f" {_short(request['value'])}" if "value" in request else ""
    return f"#{call['index']} {call['f']}{value} of key {request['key']}, from {call['time'] / 1e9:.3f}"


def _short(value: Any) -> str:
    text = json.dumps(value)
    return text if len(text) <= VALUE_CHARACTERS else f"{text[:VALUE_CHARACTERS]}..."
