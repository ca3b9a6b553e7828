"""Describes the acknowledged writes that a set or a queue has lost: how many, and which node acknowledged them when.

``linearizability.report.violation_counts`` finds them. A register has none: its old value may have been overwritten.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from linearizability import Operation, Outcome, models
from linearizability.formats import jsonl
from linearizability.models.keyed import Keyed
from linearizability.report.headline import faults_at
from linearizability.report.history_view import Recording
from linearizability.report.violation_counts import violations

SAME_EPISODE_S = 2.0
"""Acknowledgements of one node that are further apart belong to different episodes."""

MODELS = {"add": "set", "enqueue": "unordered-queue"}
"""By the name of the model's write."""


class Write(NamedTuple):
    """An acknowledged write."""

    operation: Operation
    at_s: float
    node: int | None


def summary(history: Path) -> str:
    """The loss in one or two sentences; empty if nothing is lost, or if the history is not one of sets or queues."""
    recorded = jsonl.read(history)
    writes = [op for op in recorded.operations if op.input[0] in MODELS and op.outcome is Outcome.OK]
    if not writes:
        return ""
    f = writes[0].input[0]
    found = violations(Keyed(models.find(MODELS[f]), "key"), recorded.operations)
    lost = [op for anomaly, op in found if anomaly == "lost-write"]
    if not lost:
        return ""
    words = f"{len(lost):,} of {len(writes):,} acknowledged {f}s {'is' if len(lost) == 1 else 'are'} missing; "
    worst = max(_episodes(history, lost), key=len)
    who = "somebody" if worst[0].node is None else f"node {worst[0].node}"
    if len(worst) == 1:
        words += f"{'it' if len(lost) == 1 else 'one'} was acknowledged by {who} at {worst[0].at_s:.1f} s"
    else:
        share = "all" if len(worst) == len(lost) else f"{len(worst):,}"
        words += f"{share} of them were acknowledged by {who} between {worst[0].at_s:.1f} and {worst[-1].at_s:.1f} s"
    recording = Recording(recorded)
    faults = faults_at(recording.faults, [write.operation for write in worst], recording.origin).active
    return f"{words}, during: {'; '.join(faults)}" if faults else words


def _episodes(history: Path, lost: Iterable[Operation]) -> list[list[Write]]:
    """Runs of lost writes that one node acknowledged one after the other."""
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
