"""Finds the data that nodes keep outside their directories, and the data files that several nodes or runs write.

If a node's tracer watches files, it reports each that the node opens for writing or renames. /proc adds those that are
held open. Nodes may well share a log, a lock or a PID file, so a name proves nothing. A shared file holds *data* if it
changes more often than the nodes start, and if it is read or mapped.

Inotify does not say who has read a file, and people read logs. So a file that is named like a log must be read all the
time, and no file counts that a program such as ``tail`` holds open.

A file that nodes share makes a run with faults between them *unknown*. A violation still counts, with a warning, if it
began after a fault, or if the nodes do not replicate their data. Where nodes cannot be traced, a run sees just
the files that they hold open. The nodes must then show by their traffic that they replicate.
"""

import os
import re
import stat
import zlib
from collections import defaultdict
from collections.abc import Collection
from contextlib import closing, suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import count

import trio

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.nodes.disks import FILES_NAMED, printable
from telegraft.harness.checks.setup.other_runs import OtherRuns
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.open_files import open_files, shared_mappings
from telegraft.harness.cluster.tracer.files.file_tree import Inotify
from telegraft.harness.cluster.tracer.outside_files import CACHES, READ_ONCE
from telegraft.harness.faults.ledger import Unreached
from telegraft.harness.systems.service.adapter import scratch_patterns
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import NEVER_LOSSES, Excuse, NotChecked, NotReached
from telegraft.harness.verdict.violations import DIGEST_MISMATCH, FAILED_CHECK, IMPOSSIBLE_STEP
from telegraft.harness.workloads.bank_workload import BANK_TOTAL

POLL_S = 0.2

FIRST_SCANS = 10
"""An untraced node may open a file late, or only briefly. A scan is costly, so after this many polls it gets rarer."""

OTHER_RUN = 0
"""Among the writers of a file, any node of another run."""

MIN_CHANGES = 3
"""The changes of shared files, beyond one for each start of a node, that show that they follow the workload."""

MAX_WATCHED = 256
"""Further shared files are ignored. A store with a file for each key shows itself in the first ones."""

HEAD_BYTES = 64 * 1024
"""How much of a mapped file is compared, since a write to memory need not change the file's time."""

MIN_REPLICATION_BYTES = 10
"""The least that a peer must be sent to learn the key and the value of an update."""

UNTRACED = "they could not be traced, and sent each other too little to replicate the updates. Allow ptrace"

NEVER_FROM_OLD_DATA = ("lost-write", "undercount")

NO_DATA = (*CACHES, "*.pyc", "*.pyc.*", "/proc/*", "/sys/*", "/var/log/*", "*.pid")

LOG_NAME = re.compile(r"(?i)(log|\.out|\.err|\.txt)([.-][^/]*)?$|/logs?/[^/]*$")


@dataclass
class _SharedFile:
    version: object = None  # changes with the content
    changes: int = 0
    excused: int = 0  # the coming changes that starts of nodes explain
    polls_with_change: int = 0
    polls_with_read: int = 0
    watch: int | None = None

    def note_version(self, version: object) -> None:
        if version == self.version:
            return
        self.version = version
        self.polls_with_change += 1
        if self.excused:
            self.excused -= 1
        else:
            self.changes += 1

    def is_read(self, path: str) -> bool:
        return self.polls_with_read > (self.polls_with_change / 2 if LOG_NAME.search(path) else 0)


class DataFiles(SystemCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self._claimed: set[str] = set()  # the written paths outside the nodes' directories
        self._writers: defaultdict[str, set[int]] = defaultdict(set)
        self._mapped: set[str] = set()
        self._shared: dict[str, _SharedFile] = {}
        self._followed: set[str] = set()
        self._starts = 0
        self._is_traced = True
        self._polls_with_read = 0
        self._problem = ""  # why the files could not be watched

        self.other_runs = OtherRuns("")  # none is seen before the workload
        self.had_outside_files = False  # before the workload
        self.outside: dict[str, int] = {}
        """The files outside its directory that a node had open for reading and writing, each with such a node."""

    async def before_workload(self) -> None:
        self.other_runs = OtherRuns(self.params.user_file)
        sites = self.cluster.all_sites.values()
        self.scratch = [pattern for site in sites for pattern in scratch_patterns(self.system, site)]
        await trio.to_thread.run_sync(self.scan)
        self.had_outside_files = bool(self.outside)

    async def before_stop(self) -> None:
        self.other_runs.close()

    def scan(self) -> None:
        """Note the files that the nodes have open now."""
        for number, node in self.cluster.nodes.items():
            pids = node.all_pids()
            mappings = shared_mappings(pids)
            self._mapped.update(mappings)
            modes = [(file.path, file.mode) for file in open_files(pids) if file.mode != os.O_RDONLY]
            modes += [(path, os.O_WRONLY) for path, is_writable in mappings.items() if is_writable]

            for path, mode in modes:
                self._note_writer(number, path)
                if path in self._claimed and mode == os.O_RDWR:
                    self.outside.setdefault(path, number)

    def _note_writer(self, number: int, path: str) -> None:
        """Note that a node writes a file, unless only that node sees it, or it is known to hold no data."""
        machine = self.cluster.nodes[number].machine
        if machine is not None and not machine.root.is_host_file(path):
            return
        if path.endswith(" (deleted)") or any(fnmatchcase(path, pattern) for pattern in (*NO_DATA, *self.scratch)):
            return

        self._add_writer(path, number)
        is_outside = not path.startswith((f"{self.cluster.all_sites[number].directory}/", "/dev/"))
        if is_outside and len(self._claimed) < MAX_WATCHED:
            self._claimed.add(path)

    def _add_writer(self, path: str, writer: int) -> None:
        self._writers[path].add(writer)
        if len(self._writers[path]) > 1 and len(self._shared) < MAX_WATCHED:
            self._shared.setdefault(path, _SharedFile())

    async def during_workload(self) -> None:
        if len(self.cluster.nodes) == 1 and not self.params.user_file:  # a user's node may share files with other runs
            return
        try:
            reads = Inotify()
        except OSError as error:
            self._problem = str(error)
            return

        with closing(reads):
            self._starts = self._count_starts()
            await trio.to_thread.run_sync(self.poll, reads)
            for file in self._shared.values():
                file.changes = 0  # these were written during the start
            disks = [node.traced_disk for node in self.cluster.nodes.values()]
            self._is_traced = all(disk and disk.settings.watches_files for disk in disks)
            for polls in count(1):
                await trio.sleep(POLL_S)
                if not self._is_traced and (polls <= FIRST_SCANS or polls.bit_count() == 1):
                    await trio.to_thread.run_sync(self.scan)
                await trio.to_thread.run_sync(self.poll, reads)

    def _count_starts(self) -> int:
        return sum(node.starts for node in self.cluster.nodes.values())

    def poll(self, reads: Inotify) -> None:
        for number, node in self.cluster.nodes.items():
            for path in node.traced_disk.take_written() if node.traced_disk else ():
                self._note_writer(number, path)
        for path in self._claimed:
            if self.other_runs.claim(path):
                self._add_writer(path, OTHER_RUN)

        new_starts = self._count_starts() - self._starts
        self._starts += new_starts
        fired = {watch for watch, _ in reads.take_events(only=READ_ONCE)}
        for path, file in self._shared.items():
            file.excused += new_starts
            file.polls_with_read += file.watch in fired or path in self._mapped
            with suppress(OSError):  # it has been removed, or the node may not create it
                file.note_version(_version(path, is_mapped=path in self._mapped))
                file.watch = reads.watch(path, READ_ONCE)  # anew, since a rename may have replaced the file

        # The nodes' own followers end with them, so they are looked for now. That is costly, so it gets rarer.
        if fired:
            self._polls_with_read += 1
            if self._polls_with_read.bit_count() == 1:
                self._followed |= _followed_logs()

    def data_files(self) -> dict[str, set[int]]:
        """Return the data files that have had several writers, each with those."""
        shared = self._shared.copy()  # a poll may be adding to it
        read = {path: file for path, file in shared.items() if file.is_read(path) and path not in self._followed}
        changes = {path: file.changes for path, file in read.items() if file.changes}
        if sum(changes.values()) < MIN_CHANGES:
            return {}
        return {path: self._writers[path].copy() for path in sorted(changes)}

    @property
    def shared(self) -> doubts.DataFileShared | None:
        """The data files that several nodes of this run write, if there are any."""
        files = {path: ours for path, writers in self.data_files().items() if len(ours := writers - {OTHER_RUN}) > 1}
        paths = [printable(path) for path in files][:FILES_NAMED]
        nodes = sorted(set().union(*files.values()))
        return doubts.DataFileShared(paths=paths, nodes=nodes, node_names=self.params.topology.names) if files else None

    @property
    def faults_between_nodes(self) -> set[str]:
        """Their families. If a violation has cut the run short, those that it would have had count too."""
        is_cut_short = self.run.course.has_ended_early or self.run.course.faults_end == "fail-fast"
        faults = self.run.schedule.faults if is_cut_short else self.run.recorder.ledger.entries
        return {fault.family for fault in faults if self.params.families[fault.family].is_between_nodes}

    @property
    def advice(self) -> str:
        advice = "Keep each node's data in its own folder, with a relative path or in `volumes`"
        files = [f"{printable(path)} ({self.cluster.nodes[node].label})" for path, node in sorted(self.outside.items())]
        return f"{advice}. These files are outside: {', '.join(files[:FILES_NAMED])}" if files else advice

    def _replicate(self, nodes: Collection[int]) -> bool:
        """Return whether these nodes have sent each other enough to replicate the updates."""
        needed_bytes = MIN_REPLICATION_BYTES * self.run.recorder.ledger.updates * (len(nodes) - 1)
        return self.cluster.links.peer_bytes(nodes) >= needed_bytes

    @property
    def _may_miss_files(self) -> bool:
        """Whether a user's nodes could share a file unnoticed, and so bypass the faults between them."""
        needs_replication = bool(self.faults_between_nodes) and not self.params.tiers
        return bool(self.params.user_file) and not self._is_traced and needs_replication

    def bypassed(self, reason: str) -> Found:
        """Yield that the faults between the nodes have not affected the way that the data took."""
        families = self.faults_between_nodes
        for fault in self.run.recorder.ledger.entries:
            if fault.family in families:
                yield NotReached(fault, Unreached(reason))

    def judge(self, history: HistoryCheck) -> Found:
        if self._may_miss_files:
            yield NotChecked("whether the untraced nodes share a file that they open only briefly")
        if self._problem and self._shared and self.faults_between_nodes:
            yield doubts.FilesUnwatched(detail=f"inotify failed: {self._problem}")
        assumes_start = self.params.model_name != BANK_TOTAL or "initial" in self.params.check_options
        if self.had_outside_files and assumes_start and not self.run.course.first_generation:
            yield Excuse(doubts.OldDataPossible(detail=self.advice), never=NEVER_FROM_OLD_DATA, from_start=True)

        paths = [printable(path) for path, writers in self.data_files().items() if OTHER_RUN in writers]
        if paths:
            yield Excuse(doubts.DataFileOfOtherRun(paths=paths[:FILES_NAMED]), only=[FAILED_CHECK, DIGEST_MISMATCH])
        if paths and history.verdict == "invalid":
            doubt = doubts.DataFileOfOtherRun(paths=paths[:FILES_NAMED])
            yield Excuse(doubt, from_start=True)
            yield Excuse(doubt, only=[IMPOSSIBLE_STEP], from_start=True)
            # The other run may begin later, and overwrite our data. It has other keys, so it adds nothing to ours.
            yield Excuse(doubt, never=NEVER_LOSSES)
            detail = f"another run was writing the same data file: {', '.join(doubt.paths)}"
            yield warnings.SharedFileSuspected(paths=doubt.paths, detail=detail)

        if not (shared := self.shared):
            if history.verdict == "valid" and self._may_miss_files and not self._replicate(self.cluster.nodes):
                yield doubts.FilesUnwatched(detail=UNTRACED)
            return
        yield warnings.SharedFileSuspected(paths=shared.paths, detail=shared.finding)
        if self.faults_between_nodes:
            yield from self.bypassed("the nodes write the same data file")
            yield shared
            yield Excuse(shared, only=[IMPOSSIBLE_STEP], from_start=True)

            # Replicas in one file overwrite each other's data. Without replication, the file is simply the only copy.
            if self._replicate(shared.nodes):
                yield Excuse(shared, from_start=True)
                yield Excuse(shared, only=[FAILED_CHECK, DIGEST_MISMATCH], from_start=True)
        elif history.verdict != "invalid":
            yield warnings.FileShared(paths=shared.paths, detail=shared.finding)


def _version(path: str, *, is_mapped: bool) -> object:
    """Return a value that changes with a file's content, or None if it has none, like a lock or a device."""
    status = os.stat(path)
    if not stat.S_ISREG(status.st_mode) or not status.st_size:
        return None
    checksum = 0
    if is_mapped:
        with open(path, "rb") as file:
            checksum = zlib.crc32(file.read(HEAD_BYTES))
    return status.st_ino, status.st_size, status.st_mtime_ns, checksum


def _followed_logs() -> set[str]:
    """Return the files that a program such as ``tail -f`` is reading. Unlike a server, it has no sockets."""
    readers = [file for file in open_files(socket_owners.all_processes()) if file.mode == os.O_RDONLY]
    servers = {pid for pid in {file.pid for file in readers} if socket_owners.descriptors([pid])}
    return {file.path for file in readers if file.pid not in servers}
