"""Turns what the nodes' traced disks have seen into doubts about a run, fault notes, and keys of verdict.json."""

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from linearizability.shared_output.formatting import plural, visible
from telegraft.harness.checks.check import Check, Explained, Found
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.cluster.topology import NO_TIERS, Topology, node_label
from telegraft.harness.cluster.tracer.files.lost_files import DATA_DROPPED, DATA_LOST
from telegraft.harness.cluster.tracer.messages import LostFile, TracerStatus
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.message import Message, joined, prefixed
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import DiskNotTracked
from telegraft.harness.verdict.findings import FaultNote, Findings, PowerLoss, StallNote
from telegraft.harness.verdict.hints import PowerLossesLeftOut, tier_label
from telegraft.harness.verdict.remarks import Hint
from telegraft.harness.verdict.result_keys import PowerLossKeys, UnjudgedFile
from telegraft.harness.workloads.words import ADAPTER, Words

FILES_NAMED = 3
"""In the reason of a verdict. ``unjudged_files`` has them all."""

LOST_FILES_NAMED = 5
LOSSES_NOTED = 100


class Disks(Check):
    def __init__(self, run: RunView, words: Words) -> None:
        super().__init__(run)
        self._words = words

    def judge(self, history: HistoryCheck) -> Found:
        disks = self.cluster.traced_disks
        recorder = self.run.recorder
        topology = self.params.topology
        for problem in problems(disks, topology.names, has_operations=bool(recorder.tallies), words=self._words):
            yield DiskNotTracked(detail=problem)
        yield from map(FaultNote, loss_notes(disks, recorder.started_ns, topology.names))
        yield from hints(disks, topology)
        if self.params.loses_power:
            yield power_loss_keys(disks)

    def explain(self, findings: Findings) -> Explained:
        for number, disk in self.cluster.traced_disks.items():
            if files := lost_files(disk):
                label = node_label(number, self.params.topology.names)
                yield StallNote(f"In a power loss of {label}, {describe_files(files)}")


def power_losses(run: RunView) -> list[PowerLoss]:
    losses = (loss for disk in run.cluster.traced_disks.values() for loss in disk.status.losses)
    return [PowerLoss((loss.at_ns - run.recorder.started_ns) / 1e9, bool(loss.files)) for loss in losses]


def problems(
    disks: Mapping[int, TracedDisk],
    names: Mapping[int, str] = NO_TIERS.names,
    *,
    has_operations: bool,
    words: Words = ADAPTER,
) -> list[Message]:
    """Describe why syncs could not be tracked on some node, or why a power loss could have missed a lost write."""
    disks = {number: disk for number, disk in disks.items() if not disk.settings.only_aims}
    found = [
        prefixed(f"{node_label(number, names)}: ", disk.describe_problem())
        for number, disk in disks.items()
        if disk.status.problem
    ]
    if hiding := [file for file in _unjudged_files(disks) if file.could_hide_loss]:
        named = [f"{file.path} of {node_label(file.node, names)} ({file.reason})" for file in hiding[:FILES_NAMED]]
        more = f" and {len(hiding) - FILES_NAMED} more files" if len(hiding) > FILES_NAMED else ""
        cause = f"a power loss could not roll back {', '.join(named)}{more}, which could hide a lost write"
        advice = f"Keep the nodes' data in {words.data_folder}, and list files that hold no data in `scratch_files`"
        found.append(joined(cause, advice))

    if spared := [number for number, disk in disks.items() if disk.status.losses and disk.status.losses[-1].has_spared]:
        cause = f"the last power loss of {node_label(spared[0], names)} did not take place"
        consequence = "so the node kept what its first start had not synced"
        found.append(joined(f"{cause}, {consequence}", "Run again, or set `keeps_startup_names`"))

    tracked = [disk for disk in disks.values() if disk.settings.loses_unsynced]
    if found or not tracked or not has_operations or any(disk.status.has_seen_writes for disk in tracked):
        return found
    cause = f"{tracked[0].feature} had no effect: no write to a file in {words.data_folder} was seen on any node"
    return [joined(cause, "Keep the nodes' data there")]


def power_loss_keys(disks: Mapping[int, TracedDisk]) -> PowerLossKeys:
    """Return the keys that a power loss adds to verdict.json."""
    return PowerLossKeys(
        unsynced_writes_lost=sum(disk.status.writes_lost for disk in disks.values()),
        power_losses_during_sync=sum(disk.status.losses_during_sync for disk in disks.values()),
        files_lost=_files_lost(disks),
        beyond_ext4=_beyond_ext4(disks),
        startup_names_lost=_startup_names_lost(disks),
        unjudged_files=_unjudged_files(disks),
    )


def lost_files(disk: TracedDisk) -> list[LostFile]:
    """Return the last loss of each file, the most recent first. Damage may show only at a later restart."""
    latest: dict[str, LostFile] = {}
    for loss in reversed(disk.status.losses):
        for file in loss.files:
            latest.setdefault(file.path, file)
    return list(latest.values())


def describe_files(files: Iterable[LostFile], log: str = "") -> str:
    return "; ".join(name_files(files, log))


def name_files(files: Iterable[LostFile], log: str = "", *, with_sizes: bool = True) -> list[str]:
    """Name a few files, preferring those that a node's ``log`` mentions, and then the worst losses."""
    ranked = sorted(files, key=lambda file: (os.path.basename(file.path) not in log, _rank(file)))
    named = []
    for file in ranked[:LOST_FILES_NAMED]:
        sizes = f" ({_size(file.size_before)} before, {_size(file.size_after)} after)" if with_sizes else ""
        member = f"node {file.node}: " if file.node else ""
        named.append(f"{member}{printable(file.path)} {file.what}{sizes}")
    if more := len(ranked) - len(named):
        named.append(f"and {plural(more, 'more file')}")
    return named


def _rank(file: LostFile) -> tuple[bool, bool, int]:
    """Order files by how likely they explain a finding: lost data, emptied files, and then the most bytes."""
    lost_bytes = (file.size_before or 0) - (file.size_after or 0)
    has_lost_data = lost_bytes > 0 or file.what in (DATA_LOST, DATA_DROPPED)
    return not has_lost_data, file.size_after != 0, -lost_bytes


def _size(size: int | None) -> str:
    return "absent" if size is None else plural(size, "byte")


def loss_notes(
    disks: Mapping[int, TracedDisk], started_ns: int, names: Mapping[int, str] = NO_TIERS.names
) -> list[str]:
    """Describe the last power losses that discarded something, with times since ``started_ns``."""
    losses = [(number, loss) for number, disk in disks.items() for loss in disk.status.losses if loss.files]
    losses.sort(key=lambda pair: pair[1].at_ns)
    notes = [
        f"power loss of {node_label(number, names)} at {(loss.at_ns - started_ns) / 1e9:.1f} s: "
        f"{describe_files(loss.files)}"
        for number, loss in losses[-LOSSES_NOTED:]
    ]
    if earlier := len(losses) - len(notes):
        notes.append(f"earlier power losses that are not listed: {earlier:,}")
    return notes


def _ranked_files(disks: Mapping[int, TracedDisk]) -> list[LostFile]:
    return sorted((file for disk in disks.values() for loss in disk.status.losses for file in loss.files), key=_rank)


def _files_lost(disks: Mapping[int, TracedDisk]) -> list[str]:
    return list(dict.fromkeys(printable(file.path) for file in _ranked_files(disks)))[:LOST_FILES_NAMED]


def _beyond_ext4(disks: Mapping[int, TracedDisk]) -> list[str]:
    """Return the first few paths at which a power loss discarded something that ext4 would have kept."""
    files = _ranked_files(disks)
    return list(dict.fromkeys(printable(file.path) for file in files if file.ext4_keeps))[:LOST_FILES_NAMED]


def _startup_names_lost(disks: Mapping[int, TracedDisk]) -> list[str]:
    paths = (path for disk in disks.values() for loss in disk.status.losses for path in loss.startup_names)
    return list(dict.fromkeys(map(printable, paths)))[:LOST_FILES_NAMED]


def hints(disks: Mapping[int, TracedDisk], topology: Topology = NO_TIERS) -> list[Hint]:
    """Name the states that no power loss has left, in each tier that writes files and has lost power."""
    tiers: defaultdict[str, list[TracerStatus]] = defaultdict(list)
    for number, disk in disks.items():
        if disk.status.has_seen_writes and disk.status.losses and not disk.settings.crash_states:
            tiers[topology.tier_of(number)].append(disk.status)

    faults = [
        f"a power loss of {tier_label(tier)} {state}" if topology.tiers else f"a power loss {state}"
        for tier, statuses in tiers.items()
        for state in _states_left_out(statuses)
    ]
    return [PowerLossesLeftOut(faults=faults)] if faults else []


def _states_left_out(statuses: Sequence[TracerStatus]) -> Iterator[str]:
    losses = [loss for status in statuses for loss in status.losses]
    if all(loss.has_kept_names for loss in losses):
        yield "before the journal's timer, which shows a missing directory sync"

    # If the nodes have made an unsynced copy, a loss at any other moment says nothing about it.
    needs_copy = any(status.has_seen_copy for status in statuses)
    if not any(loss.is_after_timer and (loss.was_at_copy or not needs_copy) for loss in losses):
        yield "after the journal's timer, which shows an unsynced compaction"


def _unjudged_files(disks: Mapping[int, TracedDisk]) -> list[UnjudgedFile]:
    """List the files of all nodes, beginning with those that could hide a loss."""
    files = [
        UnjudgedFile(node=number, path=printable(file.path), reason=file.reason, could_hide_loss=file.could_hide_loss)
        for number, disk in disks.items()
        for file in disk.unjudged
    ]
    return sorted(files, key=lambda file: not file.could_hide_loss)


def printable(path: str) -> str:
    return visible(os.fsencode(path).decode(errors="backslashreplace"))
