"""An in-memory disk that provides the guarantees of ``disk.Disk`` and nothing more.

Every file has a *current* content, which reads see, and a *durable* content, which survives power loss. Writes and
truncations are *pending* until ``sync``, and directory changes until ``sync_directory``. Syncing a file does not make
its name durable.

``crash`` simulates power loss. It returns a new disk with the durable state plus a random subset of the pending
operations, so one state can be crashed many times. Writes tear into pieces, from single bytes to 4 KiB pages, that
survive independently; holes contain zeros or garbage. ``kill`` only ends the process.

Faults are armed in advance:

- ``fail_nth_write``, ``fail_nth_sync``: raise EIO. A failed write is partial. As on Linux, a failed sync persists some
  pending data, loses the rest and marks it all clean: reads still see it and later syncs succeed without it.
  Truncations and name changes are journaled, so they are only delayed until the next successful sync.
- ``capacity_bytes``: growth beyond it raises ENOSPC after writing or allocating what fits. With ``copies_on_write``
  (the worst case of btrfs), overwrites also consume space until the file is removed.
- ``flip_bit``, ``zero_from``: corrupt both contents.
- ``power_off_after(n)``: after n more operations, every call raises ``PowerLost``.

An *operation* is a mutating call. ``operations`` counts them, and the ``observe`` callback receives each one's number,
name and path beforehand, so that a simulation can pause a node there or end it by raising.

All randomness comes from ``seed`` (failed writes and syncs) and from the generator passed to ``crash``.
"""

import errno
import math
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random

from telegraft.impl.storage.disk import AlreadyLocked

#: How finely a write may tear, in bytes: within a word, at sectors, at pages.
TEAR_BYTES = (1, 8, 512, 4096)

#: Likewise on a disk that writes each sector atomically.
SECTOR_TEAR_BYTES = (512, 512, 512, 4096)

#: No write is cut into more pieces than this, which bounds the time of a crash.
MAX_PIECES = 256

#: The share of pending operations that survive a power loss.
SURVIVAL_RATES = (0.0, 0.1, 0.5, 0.9, 1.0)


class PowerLost(Exception):
    """The simulated machine is off. Not an ``OSError``: no code under test may survive it by handling errors."""


@dataclass(frozen=True)
class _Write:
    offset: int
    data: bytes


@dataclass(frozen=True)
class _Truncate:
    size_bytes: int


@dataclass(frozen=True)
class _Allocate:
    size_bytes: int


@dataclass
class _File:
    current: bytearray = field(default_factory=bytearray)
    durable: bytearray = field(default_factory=bytearray)
    pending: list[_Write | _Truncate | _Allocate] = field(default_factory=list)
    copied_bytes: int = 0  # overwritten content that still takes space

    def change(self, operation: _Write | _Truncate | _Allocate) -> None:
        _apply_to_content(self.current, operation, bytes)
        self.pending.append(operation)


@dataclass
class _Directory:
    current: dict[str, _Node] = field(default_factory=dict)
    durable: dict[str, _Node] = field(default_factory=dict)
    pending: list[dict[str, _Node | None]] = field(default_factory=list)  # name changes; None means removed

    def change(self, names: dict[str, _Node | None]) -> None:
        _apply_to_names(self.current, names)
        self.pending.append(names)


_Node = _File | _Directory


def _apply_to_content(
    content: bytearray, operation: _Write | _Truncate | _Allocate, fill: Callable[[int], bytes]
) -> None:
    """Apply an operation to ``content`` in place. If a write leaves a hole of n bytes, ``fill(n)`` fills it."""
    if isinstance(operation, _Truncate):
        del content[operation.size_bytes :]
    elif isinstance(operation, _Allocate):
        content.extend(bytes(max(operation.size_bytes - len(content), 0)))
    else:
        if len(content) < operation.offset:
            content.extend(fill(operation.offset - len(content)))
        content[operation.offset : operation.offset + len(operation.data)] = operation.data


def _apply_to_names(names: dict[str, _Node], change: dict[str, _Node | None]) -> None:
    for name, node in change.items():
        if node is None:
            names.pop(name, None)
        else:
            names[name] = node


def _pieces(write: _Write, random: Random, tear_bytes: Sequence[int]) -> Iterator[_Write]:
    """Simulate a torn write: split it into pieces at the file offsets that are multiples of a random size."""
    step = max(random.choice(tear_bytes), math.ceil(len(write.data) / MAX_PIECES))
    start = 0
    while start < len(write.data):
        to_boundary = step - (write.offset + start) % step
        stop = min(len(write.data), start + to_boundary)
        yield _Write(write.offset + start, write.data[start:stop])
        start = stop


def _surviving_content(file: _File, random: Random, tear_bytes: Sequence[int]) -> bytearray:
    """Return the durable content with a random subset of the pending operations applied."""
    survival_rate = random.choice(SURVIVAL_RATES)
    fill: Callable[[int], bytes] = random.choice((bytes, random.randbytes))  # zeros or garbage

    content = bytearray(file.durable)
    for operation in file.pending:
        if isinstance(operation, _Write):
            for piece in _pieces(operation, random, tear_bytes):
                if random.random() < survival_rate:
                    _apply_to_content(content, piece, fill)
        elif random.random() < survival_rate:
            _apply_to_content(content, operation, fill)

    # The new size may persist without the data.
    if len(content) < len(file.current) and random.random() < survival_rate / 2:
        content.extend(fill(len(file.current) - len(content)))
    return content


def _tear_pending_writes(file: _File, random: Random) -> None:
    """Make a random part of the pending writes durable and forget the rest, as a failed sync does on Linux."""
    writes_only = replace(file, pending=[operation for operation in file.pending if isinstance(operation, _Write)])
    file.durable = _surviving_content(writes_only, random, SECTOR_TEAR_BYTES)

    # Changes of the size are journaled, and stay pending.
    file.pending = [operation for operation in file.pending if not isinstance(operation, _Write)]


def _after_power_loss(directory: _Directory, random: Random, tear_bytes: Sequence[int]) -> _Directory:
    """Return a copy of a directory tree that has all durable changes, and a random part of the pending ones."""
    survival_rate = random.choice(SURVIVAL_RATES)
    names = dict(directory.durable)
    for operation in directory.pending:
        if random.random() < survival_rate:
            _apply_to_names(names, operation)

    survivors: dict[str, _Node] = {}
    for name, node in sorted(names.items()):
        if isinstance(node, _Directory):
            survivors[name] = _after_power_loss(node, random, tear_bytes)
        else:
            content = _surviving_content(node, random, tear_bytes)
            survivors[name] = _File(current=bytearray(content), durable=content, copied_bytes=node.copied_bytes)
    return _Directory(current=dict(survivors), durable=survivors)


class SimulatedDisk:
    """Implements ``disk.Disk`` in memory. Relative paths start at the root."""

    def __init__(self, seed: int = 0, *, capacity_bytes: int | None = None, copies_on_write: bool = False) -> None:
        self.capacity_bytes = capacity_bytes  # total for all files; may be changed at any time
        self.copies_on_write = copies_on_write
        self.operations = 0
        self.failures = 0  # errors raised by armed faults or a full disk
        self.observe: Callable[[int, str, Path], None] | None = None
        self.hides_paths: Callable[[], bool] | None = None  # while it is true, only open files can be used
        self._random = Random(seed)
        self._root = _Directory()
        self._locks: dict[tuple[str, ...], SimulatedLock] = {}
        self._process = 0  # incremented by kill() to invalidate handles
        self._powered = True
        self._writes_to_failure = 0  # a countdown: the write that takes it to 0 fails
        self._syncs_to_failure = 0  # the same for syncs
        self._operations_to_power_off: int | None = None

    @property
    def used_bytes(self) -> int:
        """The bytes that count against the capacity."""
        return _used_bytes(self._root)

    # The truth, for checks. No fault affects these methods.

    def exists(self, path: Path) -> bool:
        return self._find(path) is not None

    def is_durable(self, path: Path) -> bool:
        """Return whether no power loss can change a file or its path, or bring a missing one back."""
        node = self._find(path)
        if node is not self._find(path, durable=True):
            return False
        return not isinstance(node, _File) or node.current == node.durable

    def files(self, directory: Path, *, durable: bool = False) -> dict[str, bytes]:
        """Return the content of each file in a directory, if that exists: now, or with nothing but what was synced."""
        node = self._find(directory, durable=durable)
        if not isinstance(node, _Directory):
            return {}
        if durable:
            return {name: bytes(file.durable) for name, file in node.durable.items() if isinstance(file, _File)}
        return {name: bytes(file.current) for name, file in node.current.items() if isinstance(file, _File)}

    def tree(self, directory: Path) -> dict[str, bytes]:
        """Return the content of each file in a directory and its subdirectories, by its relative path."""
        files = self.files(directory)
        node = self._find(directory)
        if isinstance(node, _Directory):
            for folder in node.current:
                files |= {f"{folder}/{name}": content for name, content in self.tree(directory / folder).items()}
        return files

    @property
    def is_locked(self) -> bool:
        return bool(self._locks)

    @property
    def can_reorder_names(self) -> bool:
        """Whether any directory has several unsynced changes."""
        return any(len(directory.pending) > 1 for directory in _directories(self._root))

    def _find(self, path: Path, *, durable: bool = False) -> _Node | None:
        node: _Node | None = self._root
        for name in _parts(path):
            if not isinstance(node, _Directory):
                return None
            node = (node.durable if durable else node.current).get(name)
        return node

    # Faults

    def reorder_names(self) -> None:
        """Prepare the worst ``crash``: of each directory's unsynced changes, only the last will survive."""
        for directory in _directories(self._root):
            if directory.pending:
                _apply_to_names(directory.durable, directory.pending[-1])
                directory.pending.clear()

    def put(self, path: Path, content: bytes | None) -> None:
        """Replace a file durably with a new one, or remove it, as damage or another program would."""
        parent = self._find(path.parent)
        assert isinstance(parent, _Directory)
        file = None if content is None else _File(bytearray(content), bytearray(content))
        _apply_to_names(parent.current, {path.name: file})
        _apply_to_names(parent.durable, {path.name: file})
        for change in parent.pending:
            change.pop(path.name, None)

    def crash(self, random: Random, tear_bytes: Sequence[int] = TEAR_BYTES) -> SimulatedDisk:
        """Return a copy of this disk after a power loss, with no fault armed."""
        disk = SimulatedDisk(
            random.getrandbits(64), capacity_bytes=self.capacity_bytes, copies_on_write=self.copies_on_write
        )
        disk._root = _after_power_loss(self._root, random, tear_bytes)
        return disk

    def kill(self) -> None:
        """Simulate a process exit: invalidate handles and release locks, but keep all content."""
        self._process += 1
        self._locks.clear()

    def hand_over(self) -> SimulatedDisk:
        """Return a disk with the same content for the next process, and disable this disk.

        Every further call on this disk raises ``PowerLost``, including a call that is now in its ``observe`` callback.
        """
        disk = SimulatedDisk(
            self._random.getrandbits(64), capacity_bytes=self.capacity_bytes, copies_on_write=self.copies_on_write
        )
        disk._root = self._root
        self._powered = False
        return disk

    def fail_nth_write(self, n: int) -> None:
        """Make only the nth write from now (starting at 1) raise EIO."""
        self._writes_to_failure = n

    def fail_nth_sync(self, n: int) -> None:
        """Make only the nth file or directory sync from now (starting at 1) raise EIO."""
        self._syncs_to_failure = n

    def power_off_after(self, n: int) -> None:
        """Allow ``n`` more operations, then raise ``PowerLost`` from the next one and all later calls."""
        self._operations_to_power_off = n

    def flip_bit(self, path: Path, offset: int, bit: int) -> None:
        """Flip one bit (0 to 7) of a byte. Raises ``IndexError`` past the end of the file."""
        file = self._file(path)
        file.current[offset] ^= 1 << bit
        if offset < len(file.durable):
            file.durable[offset] ^= 1 << bit

    def zero_from(self, path: Path, offset: int) -> None:
        """Replace the end of a file with zeros, as if the device had lost those writes."""
        file = self._file(path)
        file.pending.clear()
        file.current[offset:] = bytes(len(file.current) - offset)
        file.durable[:] = file.current

    # Disk

    def list_directory(self, path: Path) -> list[str]:
        return sorted(self._directory(path).current)

    def make_directory(self, path: Path) -> None:
        self._create("make_directory", path, _Directory())

    def read_file(self, path: Path) -> bytes:
        return bytes(self._file(path).current)

    def read_ahead(self, path: Path) -> None:
        self._check_power()  # a hint reports no error, not even for a missing file

    def read_at(self, path: Path, offset: int, size_bytes: int) -> bytes:
        return bytes(self._file(path).current[offset : offset + size_bytes])

    def file_size(self, path: Path) -> int:
        return len(self._file(path).current)

    def file_id(self, path: Path) -> object:
        return id(self._node(path))

    def open_file(self, path: Path, *, create: bool = False) -> SimulatedFile:
        if create:
            self._create("create", path, _File())
        return SimulatedFile(self, path, self._file(path))

    def _create(self, operation: str, path: Path, node: _Node) -> None:
        parent = self._directory(path.parent)
        if path.name in parent.current:
            raise _error(errno.EEXIST, path)
        self._begin(operation, path)
        parent.change({path.name: node})

    def rename(self, old: Path, new: Path) -> None:
        node = self._node(old)
        if old.parent != new.parent:
            self._move(old, new, node)
            return
        self._begin("rename", new)
        self._directory(old.parent).change({old.name: None, new.name: node})

    def _move(self, old: Path, new: Path, node: _Node) -> None:
        """Move a file to another directory, atomically and durably, as a journaling file system does."""
        source = self._directory(old.parent)
        target = self._directory(new.parent)
        if new.name in target.current:
            raise _error(errno.EEXIST, new)
        self._begin("rename", new)
        for names in (source.current, source.durable):
            names.pop(old.name, None)
        for names in (target.current, target.durable):
            names[new.name] = node
        # Replaying a pending change at a crash could otherwise bring the old name back.
        source.pending = [change for change in source.pending if old.name not in change]

    def remove(self, path: Path) -> None:
        self._file(path)  # raises unless it is a file
        self._begin("remove", path)
        self._directory(path.parent).change({path.name: None})

    def remove_tree(self, path: Path) -> None:
        self._node(path)  # raises unless it exists
        self._begin("remove", path)
        self._directory(path.parent).change({path.name: None})

    def sync_directory(self, path: Path) -> None:
        """Make a directory's entries durable. A failed sync persists only a random part of the pending changes."""
        directory = self._directory(path)
        self._begin("sync_directory", path)
        if self._sync_fails():
            for name_change in directory.pending:
                if self._random.random() < 0.5:
                    _apply_to_names(directory.durable, name_change)
            directory.pending.clear()
            raise self._failure(errno.EIO, path)
        directory.durable = dict(directory.current)
        directory.pending.clear()

    def lock(self, path: Path) -> SimulatedLock:
        """Lock a file, creating it if necessary. Raises ``AlreadyLocked`` if the lock is held."""
        self._check_power()
        key = _parts(path)
        if key in self._locks:
            raise AlreadyLocked(path, "a simulated process")
        if path.name not in self._directory(path.parent).current:
            self.open_file(path, create=True).close()
        lock = self._locks[key] = SimulatedLock(self, key)
        return lock

    # Used by file handles

    def _check_power(self) -> None:
        if not self._powered:
            raise PowerLost

    def _begin(self, operation: str, path: Path) -> None:
        """Raise ``PowerLost`` if the power is off; else increment ``operations`` and call the ``observe`` hook."""
        if self._operations_to_power_off is not None:
            if self._operations_to_power_off == 0:
                self._powered = False
            self._operations_to_power_off -= 1
        self._check_power()
        self.operations += 1
        if self.observe is not None:
            self.observe(self.operations, operation, path)
            self._check_power()

    def _sync_fails(self) -> bool:
        self._syncs_to_failure -= 1
        return self._syncs_to_failure == 0

    def _failure(self, number: int, path: Path) -> OSError:
        self.failures += 1
        return _error(number, path)

    # The tree

    def _node(self, path: Path) -> _Node:
        """Return the file or directory at ``path``, or raise the ``OSError`` that a real file system would."""
        self._check_power()
        if self.hides_paths is not None and self.hides_paths():
            raise _error(errno.ENOENT, path)
        node: _Node = self._root
        for name in _parts(path):
            if not isinstance(node, _Directory):
                raise _error(errno.ENOTDIR, path)
            if name not in node.current:
                raise _error(errno.ENOENT, path)
            node = node.current[name]
        return node

    def _directory(self, path: Path) -> _Directory:
        node = self._node(path)
        if not isinstance(node, _Directory):
            raise _error(errno.ENOTDIR, path)
        return node

    def _file(self, path: Path) -> _File:
        node = self._node(path)
        if not isinstance(node, _File):
            raise _error(errno.EISDIR, path)
        return node


class SimulatedFile:
    """An open file of a ``SimulatedDisk``; invalid after ``kill``."""

    def __init__(self, disk: SimulatedDisk, path: Path, file: _File) -> None:
        self._disk = disk
        self._path = path
        self._file = file
        self.file_id: object = id(file)
        self._process = disk._process
        self._open = True

    def write(self, offset: int, data: bytes) -> None:
        """Write ``data`` at ``offset``. Raises EIO if a failure is armed, and ENOSPC if the data does not fit."""
        self._begin("write")
        disk = self._disk
        file = self._file

        # A failed write still stores a prefix of its data, so the error is raised last.
        error_number = 0
        disk._writes_to_failure -= 1
        if disk._writes_to_failure == 0:
            error_number = errno.EIO
            data = data[: disk._random.randrange(len(data) + 1)]

        bytes_to_end = len(file.current) - offset  # negative if the write leaves a hole
        if disk.capacity_bytes is not None:
            free_bytes = max(disk.capacity_bytes - disk.used_bytes, 0)
            # Overwriting takes no new space, except with copy-on-write. A hole always takes space.
            reusable_bytes = min(bytes_to_end, 0) if disk.copies_on_write else bytes_to_end
            room = max(free_bytes + reusable_bytes, 0)
            if len(data) > room:
                error_number = errno.ENOSPC
                data = data[:room]

        if data:
            if disk.copies_on_write:
                file.copied_bytes += max(min(bytes_to_end, len(data)), 0)
            file.change(_Write(offset, bytes(data)))
        if error_number:
            raise disk._failure(error_number, self._path)

    def truncate(self, size_bytes: int) -> None:
        self._begin("truncate")
        if size_bytes == 0:
            self._file.copied_bytes = 0
        is_growing = size_bytes > len(self._file.current)
        self._file.change(_Allocate(size_bytes) if is_growing else _Truncate(size_bytes))

    def allocate(self, size_bytes: int) -> None:
        """Make the first ``size_bytes`` of the file zeros. Raises ENOSPC if that exceeds the disk's capacity."""
        self._begin("allocate")
        disk = self._disk
        file = self._file
        if disk.capacity_bytes is not None:
            max_size_bytes = disk.capacity_bytes - disk.used_bytes + len(file.current)
            if size_bytes > max(max_size_bytes, len(file.current)):
                # A failed allocation may still have grown the file.
                file.change(_Allocate(disk._random.randrange(max(max_size_bytes, 0) + 1)))
                raise disk._failure(errno.ENOSPC, self._path)
        if file.current:
            file.change(_Write(0, bytes(min(size_bytes, len(file.current)))))
        file.change(_Allocate(size_bytes))

    def write_ahead(self, offset: int, size_bytes: int) -> None:
        """Do nothing: no crash could tell the new zeros from the old."""

    def write_back(self) -> None:
        """Do nothing: any unsynced write may survive a crash anyway."""

    def sync(self) -> None:
        """Make the pending changes durable. If a failure is armed, lose a random part of the writes and raise EIO."""
        self._begin("sync")
        disk = self._disk
        file = self._file
        if disk._sync_fails():
            _tear_pending_writes(file, disk._random)
            raise disk._failure(errno.EIO, self._path)

        for operation in file.pending:
            _apply_to_content(file.durable, operation, fill=bytes)  # holes read as zeros
        file.pending.clear()

    def close(self) -> None:
        self._open = False

    def _begin(self, operation: str) -> None:
        self._disk._check_power()
        if not self._open or self._process != self._disk._process:
            raise _error(errno.EBADF, self._path)
        self._disk._begin(operation, self._path)


class SimulatedLock:
    def __init__(self, disk: SimulatedDisk, key: tuple[str, ...]) -> None:
        self._disk = disk
        self._key = key

    def release(self) -> None:
        if self._disk._locks.get(self._key) is self:
            del self._disk._locks[self._key]


def _error(number: int, path: Path) -> OSError:
    return OSError(number, os.strerror(number), str(path))  # OSError picks the subclass, such as FileNotFoundError


def _parts(path: Path) -> tuple[str, ...]:
    parts = path.parts
    return parts[1:] if path.root else parts


def _directories(root: _Directory) -> Iterator[_Directory]:
    yield root
    for node in root.current.values():
        if isinstance(node, _Directory):
            yield from _directories(node)


def _used_bytes(directory: _Directory) -> int:
    total = 0
    for node in directory.current.values():
        if isinstance(node, _File):
            total += len(node.current) + node.copied_bytes
        else:
            total += _used_bytes(node)
    return total
