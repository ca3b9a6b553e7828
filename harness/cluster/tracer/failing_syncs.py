"""Decides which of a node's syncs fail."""

from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random
from statistics import mean

from telegraft.harness.cluster.disk_control import DiskState
from telegraft.harness.cluster.tracer.crash_points import MAX_GROUPS, DiskCall
from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES

MAX_WEIGHT = 64
"""In pages. Larger groups of files are equally likely to fail."""


class FailingSyncs:
    """Applies ``DiskState.failing`` and ``failing_file`` to the node whose data is in ``directory``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._paths: dict[DiskCall, dict[str, None]] = {}  # those synced most recently, by group
        self._selected: dict[int, DiskCall | None] = {}  # by ``failing_file``; None for the groups that do not recur
        self._recurring: list[DiskCall] = []  # at the last selection
        self._failed: dict[tuple[int, DiskCall], int] = {}  # the modification time at the failure, by thread and call

    def fails(
        self, thread: int, call: DiskCall, disk: DiskState, seen: Counter[DiskCall], modified_ns: int = 0
    ) -> bool:
        """Call this once for each sync. ``seen`` counts the node's calls by group.

        A retry is a thread's next sync of the unmodified file. On Linux that succeeds, having nothing left to write.
        """
        self._note_path(call)
        is_retry = self._failed.pop((thread, call), None) == modified_ns
        if is_retry and disk.allows_retry:
            return False

        fails = disk.failing or (disk.failing_file is not None and self._is_selected(call, disk.failing_file, seen))
        if fails and disk.allows_retry:
            self._failed[thread, call] = modified_ns
        return fails

    def _note_path(self, call: DiskCall) -> None:
        group = call.group
        if group in self._paths or len(self._paths) < MAX_GROUPS:
            paths = self._paths.setdefault(group, {})
            paths[call.path] = None
            if len(paths) > MAX_WEIGHT:
                del paths[next(iter(paths))]

    def _is_selected(self, call: DiskCall, choice: int, seen: Counter[DiskCall]) -> bool:
        if choice not in self._selected:
            self._selected = {choice: self._select(Random(choice), seen)}
        selected = self._selected[choice]
        return call.group not in self._recurring if selected is None else call.group == selected

    def _select(self, random: Random, seen: Counter[DiskCall]) -> DiskCall | None:
        """Prefer large files, since most others are directories and control files, which have little to lose.

        The most often synced file is usually a log, whose errors are handled best, so its size does not count.
        """
        groups = sorted(group for group in seen if group.kind == "sync")
        self._recurring = [group for group in groups if seen[group] > 1]
        if not self._recurring:
            return None

        log = max(self._recurring, key=seen.__getitem__)
        weights: dict[DiskCall | None, float] = {each: self._weight([each]) for each in self._recurring if each != log}
        if others := [group for group in groups if seen[group] == 1]:  # such as files with random names
            weights[None] = self._weight(others)
        weights[log] = mean(weights.values()) if weights else 1
        return random.choices(list(weights), list(weights.values()))[0]

    def _weight(self, groups: list[DiskCall]) -> int:
        size = 0
        for path in (self._directory / name for group in groups for name in self._paths.get(group, ())):
            with suppress(OSError):  # it has been removed
                size += path.stat().st_size if path.is_file() else 0
        return min(max(size // PAGE_BYTES, 1), MAX_WEIGHT)
