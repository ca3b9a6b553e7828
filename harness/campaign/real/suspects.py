"""Reads from the history of an invalid run what its faults did, and which of them came just before the violation."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from telegraft.harness.campaign.real.processes import RunOutcome
from telegraft.harness.checks.history.lost_writes import likeliest_kill_s
from telegraft.harness.faults.chain import STEP
from telegraft.harness.faults.families.action import AND_AGAIN, REPEATED
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.params.base import Params
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.workloads.recorder import CLUSTER, NEMESIS

MAX_SUSPECTS = 3
"""The most faults in a first guess."""


@dataclass
class Timeline:
    """The faults that started, in order. Each aims at the role that it hit, because another run has other leaders."""

    faults: list[FaultPlan] = field(default_factory=list)
    descriptions: list[str] = field(default_factory=list)
    spans_s: list[list[float]] = field(default_factory=list)
    """When each fault really started and, if it did, ended, by the clock of the history."""
    started_before: list[int] = field(default_factory=list)
    """For each operation or step that proves the violation, how many faults had started when it ended."""
    started_at_loss: int = 0
    """How many faults had started with the one that the verdict blames for lost writes, or 0."""


def read_timeline(params: Params, outcome: RunOutcome) -> Timeline:
    """Raises ``OSError``, or ``ValueError`` for a damaged history."""
    timeline = Timeline()
    planned = list(draw_schedule(params).faults)
    core = set(outcome.result.core)
    leader: int | None = None
    open_core: set[int] = set()  # processes with a pending operation of the core
    open_spans: dict[tuple[str, ...], list[float]] = {}  # by family and nodes

    with RunFolder(outcome.folder, outcome.folder).history.open("rb") as history:
        for event in map(msgspec.json.decode, history):
            process = event["process"]
            value = event["value"]
            if process == CLUSTER and event["f"] == "leader":
                leader = value["node"]
            elif process == NEMESIS and value.get("phase") == "start":
                if fault := next((fault for fault in planned if fault.family == event["f"]), None):
                    planned.remove(fault)
                    if fault.aim == "anyone" and leader in fault.order and fault.kind != REPEATED:
                        fault = replace(fault, aim="leader" if leader in value["nodes"] else "follower")
                    timeline.faults.append(fault)
                    timeline.descriptions.append(value["description"] + (AND_AGAIN if fault.kind == REPEATED else ""))
                    timeline.spans_s.append([event["time"] / 1e9])
                    open_spans[event["f"], *value["nodes"]] = timeline.spans_s[-1]
                elif event["f"] == STEP and (chains := [i for i, fault in enumerate(timeline.faults) if fault.chain]):
                    timeline.descriptions[chains[-1]] += f"; then {value['description']}"
            elif process == NEMESIS:
                open_spans.pop((event["f"], *value.get("nodes", ())), []).append(event["time"] / 1e9)
            elif process in open_core:
                open_core.remove(process)
                timeline.started_before.append(len(timeline.faults))
            elif event["index"] in core:
                open_core.add(process)

    if (stopped_s := outcome.result.processing_stopped_s) is not None:
        timeline.started_at_loss = sum(round(span_s[0], 3) <= stopped_s for span_s in timeline.spans_s)
    elif outcome.result.faults_at_loss:
        kill_s = likeliest_kill_s(RunFolder(outcome.folder, outcome.folder).history, params)
        timeline.started_at_loss = sum(kill_s is not None and span_s[0] <= kill_s for span_s in timeline.spans_s)

    for violation in outcome.result.coded_violations[:1]:
        if violation.at_s is not None and not core:
            timeline.started_before.append(sum(span_s[0] <= violation.at_s for span_s in timeline.spans_s))
    return timeline


def suspects(params: Params, timeline: Timeline) -> Iterator[Sequence[FaultPlan]]:
    """Yield groups of consecutive faults that may have caused the violation, the most likely first.

    Faults on the quorum or between tiers are more likely than the others, which run alongside them. Repeated calls go
    on all the time, so they join each group.
    """
    total = len(timeline.faults)
    first = min(timeline.started_before, default=total)
    last = max(timeline.started_before, default=total)
    # A write is lost in the fault during or after it, or while a node recovers from the one before.
    near_write = [(first, 0), (first, -1), (first, 1)]
    anchors = [(last, 0), *near_write] if last < total else [*near_write, (last, 0)]  # a final read points at no fault
    if timeline.started_at_loss:
        anchors.insert(0, (timeline.started_at_loss, 0))

    removing = [fault for fault in timeline.faults if params.families[fault.family].removes_nodes or fault.callers]
    calls = [fault for fault in timeline.faults if fault.kind == REPEATED]
    for size in range(1, MAX_SUSPECTS + 1):
        for started, more in anchors:
            end = sum(fault in removing for fault in timeline.faults[:started]) + more
            yield [*calls, *removing[: max(end, 1)][-size:]]
        yield timeline.faults[: anchors[0][0]][-size:]
