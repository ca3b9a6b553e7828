"""Translates a node's system calls into the writes and syncs that ``PowerLoss`` tracks."""

import os
import stat
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import NamedTuple

from telegraft.harness.cluster.tracer.durability.power_loss import PowerLoss, Sync
from telegraft.harness.cluster.tracer.files import file_tree
from telegraft.harness.cluster.tracer.files.open_file import OpenFile
from telegraft.harness.cluster.tracer.system_calls import sync_calls
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.system_calls.sync_calls import (
    NAME_CALLS,
    O_CREAT,
    O_DSYNC,
    O_TRUNC,
    WRITTEN_DESCRIPTOR,
    Name,
    Position,
)

MAX_MAPPED = 256
"""At this number of mapped files, and whenever it has doubled, those that have been removed are forgotten."""


class Watched(NamedTuple):
    """A call whose return matters."""

    is_sync: bool = False
    sync: Sync | None = None  # if it has begun with the call
    on_success: Callable[[int], Sync | None] | None = None  # gets the result; a sync may begin only then


class FileCalls:
    """Interprets the calls of one start of a node. Without ``power``, it only recognizes syncs. Raises ``OSError``."""

    def __init__(self, power: PowerLoss | None = None, harness_files: frozenset[str] = frozenset()) -> None:
        self._harness_files = harness_files
        self.power = power
        self._mapped: dict[file_tree.FileId, OpenFile] = {}  # /proc/PID/maps has only names, which may be gone
        self._prune_at = MAX_MAPPED

    def before(self, call: Call) -> Watched | None:
        """Note what a call is about to do, and return what is left to do when it returns."""
        if call.name in WRITTEN_DESCRIPTOR:
            return self._write(call)
        if call.name in NAME_CALLS:
            return self._change_names(call)

        match call.name:
            case "fsync" | "fdatasync":
                file = sync_calls.any_file(call, 0)
                if file is None or file.name in self._harness_files:
                    return None
                return Watched(True, self._begin_sync({file: None}, call.name == "fdatasync"))
            case "msync" if call.arguments[2] & sync_calls.MS_SYNC:
                return self._msync(call)
            case "sync" | "syncfs":
                return self._sync_all(call)
        return None if self.power is None else self._other_change(call, self.power)

    def _other_change(self, call: Call, power: PowerLoss) -> Watched | None:
        match call.name:
            case "creat" | "open" | "openat" | "openat2":
                flags = sync_calls.open_flags(call)
                if flags & (O_CREAT | O_TRUNC):
                    file = sync_calls.named_file(call)
                    if flags & O_TRUNC and file is not None:
                        power.note_size(file)
                    return Watched(on_success=partial(self._opened, power, call, flags, file))
            case "truncate":
                if (file := sync_calls.named_file(call)) and stat.S_ISREG(file.mode):
                    power.note_write(file)
                    return Watched(on_success=partial(_truncated_by_name, power, file, call.arguments[1]))
            case "setxattr" | "lsetxattr" | "removexattr" | "lremovexattr":
                return _change_attributes(power, sync_calls.named_file(call))
            case "fsetxattr" | "fremovexattr":
                return _change_attributes(power, sync_calls.any_file(call, 0))
            case "getdents64":
                if directory := sync_calls.any_file(call, 0):
                    power.note_read(directory)
            case "mmap":
                self._map(call, power)
        return None

    def _stored_file(self, thread: int, descriptor: int) -> OpenFile | None:
        file = sync_calls.stored_file(thread, descriptor)
        return None if file is None or file.name in self._harness_files else file

    def _begin_sync(self, files: Mapping[OpenFile, Sequence[range] | None], is_data_only: bool) -> Sync | None:
        return None if self.power is None else self.power.begin_sync(files, is_data_only=is_data_only)

    def _sync_all(self, call: Call) -> Watched | None:
        file_system = None
        if call.name == "syncfs":
            file = sync_calls.any_file(call, 0)
            if file is None:
                return None
            file_system = file.file_system
        return Watched(True, None if self.power is None else self.power.begin_sync_of_all(file_system))

    def _write(self, call: Call) -> Watched | None:
        descriptor = call.arguments[WRITTEN_DESCRIPTOR[call.name]]
        file = self._stored_file(call.thread, descriptor)
        position = None if file is None else sync_calls.position(call.thread, descriptor)
        if file is None or position is None or position.flags & os.O_ACCMODE == os.O_RDONLY:
            return None

        flags = sync_calls.write_flags(call, position.flags)
        with self.power.emptied.reading() if self.power else nullcontext():
            is_synchronous = bool(flags & O_DSYNC) or file.has_sync_attribute()
        if is_synchronous:
            flags |= O_DSYNC
        if self.power is None:
            return Watched(is_sync=True) if is_synchronous else None

        self.power.note_write(file, is_synchronous=is_synchronous)
        if call.name == "ftruncate":
            return Watched(is_synchronous, on_success=partial(self._truncated, self.power, call, file, is_synchronous))
        if not is_synchronous and call.name != "fallocate" and not self.power.needs_spans(file):
            return None

        # With O_APPEND, Linux appends even what has an offset.
        start = Position(file.status().st_size if flags & os.O_APPEND else position.offset, flags)
        offset = sync_calls.write_offset(call)
        return Watched(is_synchronous, on_success=partial(self._written, self.power, call, file, start, offset))

    def _written(
        self, power: PowerLoss, call: Call, file: OpenFile, start: Position, offset: int | None, count: int
    ) -> Sync | None:
        """Note the bytes of a write. If it is synchronous, begin the sync of only those bytes that it ends with."""
        if call.name == "fallocate":
            span = range(call.arguments[2], call.arguments[2] + call.arguments[3])
        elif count == 0:
            return None
        elif start.flags & os.O_APPEND:
            span = _span_between(start.offset, file.status().st_size, count)
        elif offset is not None:
            span = range(offset, offset + count)
        else:
            end = sync_calls.position(call.thread, call.arguments[WRITTEN_DESCRIPTOR[call.name]]) or start
            span = _span_between(start.offset, end.offset, count)

        if call.name == "fallocate":
            _allocated(power, file, call.arguments[1], span)
        else:
            power.note_span(file, span)
        if not start.flags & O_DSYNC:
            return None
        return power.begin_sync({file: [span]}, is_data_only=start.flags & os.O_SYNC != os.O_SYNC)

    def _truncated(self, power: PowerLoss, call: Call, file: OpenFile, is_synchronous: bool, _: int) -> Sync | None:
        power.note_truncation(file, call.arguments[1])
        return power.begin_sync({file: []}) if is_synchronous else None

    def _opened(self, power: PowerLoss, call: Call, flags: int, earlier: OpenFile | None, descriptor: int) -> None:
        file = self._stored_file(call.thread, descriptor)
        if file is None or not stat.S_ISREG(file.mode):
            return

        is_empty = file.status().st_size == 0
        may_be_new = earlier is None or not os.path.samestat(earlier.status(), file.status())
        is_created = bool(flags & O_CREAT) and is_empty and may_be_new
        if flags & O_TRUNC:
            power.note_truncation(file, 0, is_created=is_created)
        if is_created or flags & O_TRUNC:
            power.note_write(file, is_synchronous=is_created)  # a new file has no content to lose
        if is_created:
            parent, name = os.path.split(file.name)
            for root in (f"/proc/{call.thread}/root", ""):  # after a plain chroot, the name is still the host's
                if file.is_at(f"{root}{parent}/{name}") and (directory := sync_calls.file_at(f"{root}{parent}")):
                    power.note_names(Name(directory, name), None)
                    break

    def _change_names(self, call: Call) -> Watched | None:
        if self.power is None:
            return None
        changed, removed = (sync_calls.name_of(call, argument) for argument in NAME_CALLS[call.name])
        if changed is None and removed is not None and removed.is_socket():  # it held no data
            return None
        synchronous = [name.directory for name in (changed, removed) if name and name.directory.has_sync_attribute()]
        on_success = partial(self._renamed, self.power, call, changed, removed, synchronous)
        return Watched(bool(synchronous), on_success=on_success)

    def _renamed(
        self, power: PowerLoss, call: Call, changed: Name | None, removed: Name | None, synced: list[OpenFile], _: int
    ) -> Sync | None:
        for name in filter(None, (changed, removed)):
            name.directory.identify_again()
        if call.name == "renameat2" and call.arguments[4] & sync_calls.RENAME_EXCHANGE:
            power.note_names(changed, None)
            power.note_names(removed, None)
        else:
            power.note_names(changed, removed)
        return power.begin_sync(dict.fromkeys(synced)) if synced else None

    def _map(self, call: Call, power: PowerLoss) -> None:
        *_, flags, descriptor, _ = call.arguments
        file = self._stored_file(call.thread, descriptor)
        if file is None:
            return
        power.note_read(file)
        if not flags & sync_calls.MAP_SHARED:
            return

        if len(self._mapped) >= self._prune_at:
            self._mapped = {one.id: one for one in self._mapped.values() if one.status().st_nlink}
            self._prune_at = max(MAX_MAPPED, 2 * len(self._mapped))
        self._mapped[file.id] = file
        position = sync_calls.position(call.thread, descriptor)
        if position is not None and position.flags & os.O_ACCMODE == os.O_RDWR:  # mprotect can allow writes later
            power.note_writable_mapping(file)

    def _msync(self, call: Call) -> Watched | None:
        covered = list(sync_calls.mapped_spans(call))
        if not covered:  # it does not reach the disk
            return None

        files: dict[OpenFile, list[range]] = {}
        for inode, span, _ in covered:
            # Not by device: on btrfs and overlay file systems, /proc/PID/maps has another number than statx.
            for file in self._mapped.values():
                if file.id.inode == inode:
                    files.setdefault(file, []).append(span)
        return Watched(True, self._begin_sync(files, is_data_only=True) if files else None)


def _allocated(power: PowerLoss, file: OpenFile, mode: int, span: range) -> None:
    if mode & sync_calls.FALLOC_FL_SHIFTS:
        power.note_shift(file)
    if mode & sync_calls.FALLOC_FL_ZEROES:
        power.note_hole(file, span)
    if not (mode & sync_calls.FALLOC_FL_ZEROES and mode & sync_calls.FALLOC_FL_KEEP_SIZE):
        power.note_allocation(file)


def _truncated_by_name(power: PowerLoss, file: OpenFile, size: int, _: int) -> None:
    before = file.id
    file.identify_again()
    if file.id != before:
        power.note_write(file)
    power.note_truncation(file, size)


def _change_attributes(power: PowerLoss, file: OpenFile | None) -> Watched | None:
    return None if file is None else Watched(on_success=lambda _: power.note_attributes(file))


def _span_between(before: int, after: int, count: int) -> range:
    """Return the bytes that include a write, given an offset before and after it that other threads may move too."""
    return range(max(0, min(before, after - count)), max(after, before + count))
