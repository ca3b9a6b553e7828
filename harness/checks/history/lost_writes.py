"""Counts the acknowledged writes that an invalid history has lost, and names the faults that may have erased them."""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from linearizability import Operation, Outcome, models
from linearizability.formats import jsonl
from linearizability.models.keyed import Keyed
from linearizability.report.fault_intervals import Fault
from linearizability.report.headline import faults_at
from linearizability.report.history_view import HistoryView
from linearizability.report.violation_counts import violations
from linearizability.values import as_value
from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.history.late_updates import LateUpdates
from telegraft.harness.checks.history.missing_jobs import JobArrivals
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.topology import FRONT, short_name
from telegraft.harness.faults.tier_links import worker_nodes
from telegraft.harness.params.base import Params
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import NEVER_LOSSES, UNSETTLED, Comment, Findings
from telegraft.harness.verdict.hints import JobsNotArrived, ProcessingStopped
from telegraft.harness.verdict.result_keys import SystemKeys
from telegraft.harness.verdict.violations import LOST_WRITE, Loss, LostWrites, MissingJobs, node_name
from telegraft.harness.workloads.recorder import IMAGE_CRASH
from telegraft.harness.workloads.workload import FINAL_READ

SAME_EPISODE_S = 2.0
"""Acknowledgements of one node that are further apart belong to different episodes."""

COLLECTIONS = ("set", "eventual-set", "unordered-queue")
"""The models in which a write can be called lost. A register's value may have been overwritten instead."""

NODES_SHOWN = 3


class Write(NamedTuple):
    """A write that a node acknowledged, with the time of the acknowledgment and the node's number, if known."""

    operation: Operation
    at_s: float
    node: int | None


class Missing(NamedTuple):
    """An acknowledged write, with the nodes whose final reads lack it and those whose final reads have it."""

    operation: Operation
    lacking: frozenset[int | None] = frozenset()
    having: frozenset[int | None] = frozenset()


class Window(NamedTuple):
    """When a lost write was last known to exist, and when it was first missed after that, by the history's clock."""

    seen: int
    missed: float = math.inf


class Episode(NamedTuple):
    """The lost writes that one node acknowledged together, and the window of every lost write by its index."""

    writes: list[Write]
    windows: dict[int, Window]

    @property
    def typical(self) -> Operation:
        """The first and the last write may just touch a fault that the others do not."""
        return self.writes[len(self.writes) // 2].operation


def lost_writes(history: Path, when: str = "") -> LostWrites | None:
    """Describe the acknowledged writes that a set or a queue has lost, on any node. ``when`` follows "missing".

    The crash of an image cannot erase the writes that test its recovery, so those count only if they are lost.
    """
    recorded = jsonl.read(history)
    nodes = _answering_nodes(history, recorded.operations)
    writes = _acknowledged(recorded.operations)
    if not (lost := _losses(recorded.operations, nodes)):
        return None

    crash_ns = next((record.time for record in recorded.observations if record.f == IMAGE_CRASH), math.inf)
    at_risk = {write.index for write in writes if write.call < crash_ns} | {loss.operation.index for loss in lost}

    episode = _worst_episode(lost, recorded.operations, nodes)
    recording = HistoryView(recorded)
    write, together = _lost_together(episode, recording)
    window = episode.windows[write.index]
    during = _faults_during(write, window, recording)
    later = _later_faults(write, window, recording)
    return LostWrites(
        anomaly=LOST_WRITE,
        operations=[min(loss.operation.index for loss in lost)],
        node=together[0].node,
        since_s=(write.call if window.seen == write.ret else window.seen) / 1e9,
        at_s=min(window.missed, recording.origin + recording.end) / 1e9,
        faults=[*during, *(fault.description for fault in later)],
        missing=len(lost),
        acknowledged=len(at_risk),
        operation=writes[0].input[0],
        together=len(together),
        span_s=[together[0].at_s, together[-1].at_s],
        detail=f"{when}{_where_missing(lost)}".lstrip(),
        during=during,
        before=[f"{fault.description} at {fault.start / 1e9:.1f} s" for fault in later],
    )


def likeliest_kill_s(history: Path, params: Params) -> float | None:
    """Return the start of the kill that shrinking should try first. That is a guess, so no verdict names it."""
    recorded = jsonl.read(history)
    nodes = _answering_nodes(history, recorded.operations)
    if not (lost := _losses(recorded.operations, nodes)):
        return None
    recording = HistoryView(recorded)
    episode = _worst_episode(lost, recorded.operations, nodes)
    write = episode.typical
    window = episode.windows[write.index]
    families = {name: family for name, family in params.families.items() if family.kills}
    erasing = [fault for fault in _later_faults(write, window, recording) if fault.family in families]
    if _faults_during(write, window, recording) and not params.lose_unsynced:  # which are likelier than a plain kill
        erasing = [fault for fault in erasing if families[fault.family].requires == "power"]
    if params.has_jobs and window.seen == write.ret:  # it fits every later kill, but it would hardly wait so long
        del erasing[1:]
    if not erasing:
        return None

    kills = [fault for fault in recording.faults if fault.family in families]
    likeliest = _likeliest(erasing, [_within(other, kills, recording.origin) for other in episode.windows.values()])
    return (likeliest.start + recording.origin) / 1e9


def _acknowledged(operations: Sequence[Operation]) -> list[Operation]:
    return [op for op in operations if op.input[0] in ("add", "enqueue") and op.outcome is Outcome.OK]


def _losses(operations: Sequence[Operation], nodes: Mapping[int, int | None]) -> list[Missing]:
    writes = _acknowledged(operations)
    if not writes:
        return []
    if writes[0].input[0] == "add":
        return list(_lost_adds(operations, nodes))
    found = violations(Keyed(models.find("unordered-queue"), "key"), operations)
    with_keys = {op.index: op for op in operations}
    return [Missing(with_keys[op.index]) for anomaly, op in found if anomaly == LOST_WRITE]


def _worst_episode(
    lost: Sequence[Missing], operations: Sequence[Operation], nodes: Mapping[int, int | None]
) -> Episode:
    """One fault may erase writes of several nodes. Of the episodes around the earliest, the largest tells most."""
    episodes = _episodes((loss.operation for loss in lost), nodes)
    earliest = min(episodes, key=lambda episode: episode[0].at_s)
    worst = max((each for each in episodes if each[0].at_s <= earliest[-1].at_s + SAME_EPISODE_S), key=len)

    # A store that loses everything at each kill goes on acknowledging, so one episode may span several losses.
    windows = _windows(lost, operations, nodes)
    first_missed = min(windows[write.operation.index].missed for write in worst)
    return Episode([write for write in worst if (write.operation.ret or 0) < first_missed], windows)


def _windows(
    lost: Sequence[Missing], operations: Sequence[Operation], nodes: Mapping[int, int | None]
) -> dict[int, Window]:
    """Return the window of each lost write, by its index."""
    reads: dict[Any, list[Operation]] = defaultdict(list)
    for op in operations:
        finds_empty_queue = op.input[0] == "dequeue" and op.output is None
        if op.index in nodes and (op.input[0] in ("read", FINAL_READ) or finds_empty_queue):
            reads[op.input[1]["key"]].append(op)
    losses: dict[Any, list[Missing]] = defaultdict(list)
    for loss in lost:
        losses[loss.operation.input[1]["key"]].append(loss)

    is_eventual = any(op.input[0] == FINAL_READ for op in operations)
    windows = {}
    for key, of_key in losses.items():
        last_reads: dict[Any, dict[int | None, int]] = defaultdict(dict)  # by element and node
        for read in reads[key]:
            for element in read.output or ():
                last_reads[as_value(element)][nodes[read.index]] = read.call

        for write, _, having in of_key:
            shown = last_reads[as_value(write.input[1].get("value"))]
            holders = shown.keys() - having
            seen = max([write.ret or 0, *(shown[node] for node in holders)])
            if not is_eventual:  # otherwise, and on other nodes, a write that was never read may only be late
                holders |= {nodes[write.index]} - having
            later = reads[key][bisect_right(reads[key], seen, key=lambda read: read.call) :]
            missed = next((read.ret for read in later if nodes[read.index] in holders), None)
            windows[write.index] = Window(seen, missed or math.inf)
    return windows


def _within(window: Window, faults: Sequence[Fault], origin: int) -> list[Fault]:
    seen = window.seen - origin
    return [fault for fault in faults if fault.end_or(seen) >= seen and fault.start <= window.missed - origin]


def _likeliest(suspects: Sequence[Fault], others: Sequence[Sequence[Fault]]) -> Fault:
    """Choose among the kills that may have erased a write, given those of every lost write.

    A key that is read again only at the end fits every kill. So prefer the first that alone explains some loss.
    """
    certain = {kills[0].start for kills in others if len(kills) == 1}
    explained = Counter(kill.start for kills in others for kill in kills)
    most_common = max(suspects, key=lambda kill: explained[kill.start])
    return next((kill for kill in suspects if kill.start in certain), most_common)


def _lost_together(episode: Episode, recording: HistoryView) -> tuple[Operation, list[Write]]:
    """Return the write whose faults are to be named, and all those of its episode that the same faults may have erased.

    It is a typical one, unless only some of that one's faults can have erased another.
    """

    def faults_of(write: Operation) -> set[int]:
        faults = _within(episode.windows[write.index], recording.faults, recording.origin)
        return {fault.start for fault in faults}

    best = episode.typical
    candidates = faults_of(best)
    for write in episode.writes:
        fewer = faults_of(write.operation)
        if fewer and fewer < candidates:
            best = write.operation
            candidates = fewer
    return best, [write for write in episode.writes if candidates <= faults_of(write.operation)]


def _faults_during(write: Operation, window: Window, recording: HistoryView) -> list[str]:
    """Name the faults during a lost write, unless it outlived them."""
    faults = recording.faults
    if window.seen != write.ret:  # a deposed leader may still show its writes for a moment after the fault
        faults = tuple(_within(Window(window.seen - round(SAME_EPISODE_S * 1e9)), faults, recording.origin))
    return faults_at(faults, [write], recording.origin).active


def _later_faults(write: Operation, window: Window, recording: HistoryView) -> list[Fault]:
    """Return the faults that began after a write, and lie between its last sight and the first read without it."""
    acknowledged = recording.ticks(write.ret or 0)
    return [fault for fault in _within(window, recording.faults, recording.origin) if fault.start > acknowledged]


def _answering_nodes(history: Path, operations: Iterable[Operation]) -> dict[int, int | None]:
    """Map the index of each successful operation to the node that answered it."""
    with history.open("rb") as lines:
        replies = (record for record in map(msgspec.json.decode, lines) if record["type"] == "ok")
        nodes = {(reply["process"], reply["time"]): reply["value"].get("node") for reply in replies}
    return {op.index: nodes[op.process, op.ret] for op in operations if op.outcome is Outcome.OK}


def _lost_adds(operations: Sequence[Operation], nodes: Mapping[int, int | None]) -> Iterator[Missing]:
    """Yield the acknowledged adds that a final read lacks.

    A node's last read of a key is final if no add follows it, or if no read does. An earlier one may just be stale.
    """
    if any(op.input[0] == "remove" for op in operations):
        return
    by_key: dict[Any, list[Operation]] = defaultdict(list)
    for op in operations:
        by_key[op.input[1]["key"]].append(op)
    for part in by_key.values():
        yield from _lost_adds_of_key(part, nodes)


def _lost_adds_of_key(operations: Sequence[Operation], nodes: Mapping[int, int | None]) -> Iterator[Missing]:
    adds = [op for op in operations if op.input[0] == "add"]
    last_add = max((add.call for add in adds), default=0)
    final_reads = _final_reads(operations, nodes, last_add)
    elements = {node: set(map(as_value, read.output or ())) for node, read in final_reads.items()}

    for add in adds:
        if add.index not in nodes or add.ret is None:
            continue
        added = as_value(add.input[1].get("value"))
        having = {node for node in final_reads if added in elements[node]}
        read_later = {node for node, read in final_reads.items() if add.ret < read.call}
        if lacking := read_later - having:
            yield Missing(add, frozenset(lacking), frozenset(having))


def _final_reads(
    operations: Sequence[Operation], nodes: Mapping[int, int | None], last_add: int
) -> dict[int | None, Operation]:
    """Return each node's last read of a key, if it is final."""
    reads = [op for op in operations if op.input[0] in ("read", FINAL_READ) and op.index in nodes]
    last_reads = {nodes[read.index]: read for read in reads}
    last_read = max((read.call for read in last_reads.values()), default=0)
    return {node: read for node, read in last_reads.items() if read.call >= min(last_add, last_read)}


def _where_missing(lost: Sequence[Missing]) -> str:
    """Return a clause that says which nodes lack writes that others have, or "" if every loss is on all nodes."""
    holders: dict[int | None, list[frozenset[int | None]]] = defaultdict(list)  # by lacking node, for each write
    for loss in lost:
        for node in loss.lacking if loss.having else ():
            holders[node].append(loss.having)
    parts = []
    for node in sorted(holders, key=lambda node: (-len(holders[node]), node or 0))[:NODES_SHOWN]:
        common = frozenset.intersection(*holders[node])
        others = f"{min(map(node_name, common))} has" if common else "other nodes have"
        parts.append(f"{node_name(node)} lacks {len(holders[node]):,} that {others}")
    if parts and (nowhere := sum(not loss.having for loss in lost)):
        parts.append(f"no node has the other {nowhere:,}")
    return f" on at least one node ({', '.join(parts)})" if parts else ""


def _episodes(lost: Iterable[Operation], nodes: Mapping[int, int | None]) -> list[list[Write]]:
    """Group lost writes by acknowledging node, starting a new group after a pause longer than ``SAME_EPISODE_S``."""
    writes = (Write(op, op.ret / 1e9, nodes[op.index]) for op in lost if op.ret is not None)
    found: list[list[Write]] = []
    for write in sorted(writes, key=lambda write: (write.node or 0, write.at_s)):
        if not found or found[-1][-1].node != write.node or write.at_s - found[-1][-1].at_s > SAME_EPISODE_S:
            found.append([])
        found[-1].append(write)
    return found


class Losses(SystemCheck):
    def __init__(self, run: SystemView, system: System, late: LateUpdates) -> None:
        super().__init__(run, system)
        self._late = late
        self._can_count = self.params.model_name in COLLECTIONS and self.params.partition_by == "key"

    def judge(self, history: HistoryCheck) -> Found:
        is_unsettled = history.verdict == "invalid" and history.anomaly in UNSETTLED
        if is_unsettled and self._late.after_wait and not (self._can_count or self._late.unsettled):
            yield Comment(after=f",{self._late.after_wait}")

    def explain(self, findings: Findings) -> Explained:
        history = findings.history_check
        if history.verdict != "invalid":
            return

        counted = None
        if self._can_count and not self._late.unsettled:
            counted = lost_writes(self.run.folder.history, self._late.after_wait)
        loss: Loss | None = counted
        if self.params.has_jobs and self.run.course.shortfall and not self._late.unsettled:
            loss = self._with_fate(counted, findings)

        yield SystemKeys(lost=loss.summary if loss else "", faults_at_loss=loss.faults if loss else [])
        if isinstance(loss, MissingJobs):
            yield loss.hint
        if loss:
            yield loss.model_copy(update={"is_first": _comes_first(loss, history)})

    def _with_fate(self, lost: LostWrites | None, findings: Findings) -> Loss | None:
        """Return the description with what happened to the missing jobs."""
        recorded = jsonl.read(self.run.folder.history)
        jobs = JobArrivals(recorded.operations, is_counter=not self._can_count)
        anomaly = LOST_WRITE if self._can_count else "undercount"
        missing = partial(MissingJobs, anomaly=anomaly, operations=lost.operations if lost else [])
        topology = self.params.topology
        # The front may acknowledge jobs that it never hands on.
        suspects = [*sorted(worker_nodes(self.cluster.links, topology)), *topology.members[FRONT]]
        logs = [f"{short_name(node, topology.names)}.log" for node in suspects]

        if stop := jobs.stop(HistoryView(recorded)):
            stopped = ProcessingStopped(
                at_s=round(stop.at_s, 3) if jobs.has_arrivals else None,
                adds=stop.adds,
                faults=list(dict.fromkeys(fault.description for fault in stop.faults)),
                tiers=list(dict.fromkeys(map(topology.tier_of, suspects))),
                logs=logs,
            )
            gone = (lost.summary if lost else "a counter has fallen") if jobs.have_vanished else ""
            return missing(fate=stopped, detail=gone, at_s=stopped.at_s, faults=stopped.faults)
        if jobs.have_vanished or findings.history_check.anomaly == "impossible-sum":  # it may be a repeated add
            return lost

        late = JobsNotArrived(patience_s=self.system.patience_s, logs=logs)
        if lost is None:
            return missing(fate=late)
        return missing(fate=late, detail=lost.summary, since_s=lost.since_s, at_s=lost.at_s, faults=lost.faults)


def _comes_first(loss: Loss, check: HistoryCheck) -> bool:
    """Return whether this loss is the history's earliest violation."""
    anomaly = next(iter(check.violations), "")
    if anomaly == loss.anomaly:
        return True
    is_other_earlier = bool(check.core) and max(check.core) < min(loss.operations, default=math.inf)
    return loss.anomaly == LOST_WRITE and anomaly not in NEVER_LOSSES and not is_other_earlier
