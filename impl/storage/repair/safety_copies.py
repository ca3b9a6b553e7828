"""Stores, lists and erases *safety copies*: the files that a repair has replaced.

Each copy is a folder ``set-aside/<kind>-<number>``. Its record consists of empty files, which no crash can tear:

- ``keep`` marks what may be the only copy of something. Only an operator removes such a copy.
- ``since-<Unix milliseconds>`` says when its age began to count.

``telegraft.impl.node.integrity.copy_keeper`` decides when a copy is erased. What an operator or an earlier release has
set aside lies outside that folder, and is only listed.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple, TypeAlias

from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import DiskFull, StorageFailed, disk_operation, is_out_of_space
from telegraft.impl.storage.initialization import QUARANTINE_NAME, SNAPSHOTS_FOLDER, STATE_FILE
from telegraft.impl.storage.segments import remove_draft, rename_draft, sync_directory, write_draft

Kind: TypeAlias = Literal["log", "snapshot", "db", "state"]

COPIES_FOLDER = "set-aside"
COPY_NAME = re.compile(r"(log|snapshot|db|state)-([0-9]+)")
KEEP_FILE = "keep"
DATE_NAME = re.compile(r"since-(-?[0-9]+)")

SET_ASIDE_FILE = "state.set-aside"
"""Holds the result of ``snapshot`` for the last state that differed from the majority's, until that is erased.

Programs know this name, so the file lies in the data directory. It belongs to the newest copy of the kind ``state``."""

RESCUE_FOLDER = "rescue"

DAMAGED_LOG_PREFIX = "damaged-log-"
DAMAGED_SUFFIX = ".damaged"
SET_ASIDE_SUFFIX = ".set-aside"
"""How releases up to 0.6.0 named the copies of logs, snapshots and databases."""

CAUSES = {"log": "log-repair", "snapshot": "snapshot-repair", "db": "state-repair", "state": "state-repair"}
OPERATOR = "operator"
EARLIER_RELEASE = "earlier-release"
ALL_CAUSES = (*dict.fromkeys(CAUSES.values()), OPERATOR, EARLIER_RELEASE)

MAX_STATE_COPIES = 2
"""A node that keeps diverging must not fill its disk. Its first copy matters most, because each later state began as a
verified one. Copies that are kept for the operator do not count."""

MAX_DEPTH = 4
"""The levels of folders that count toward a size. A link could make them endless."""


class StoredCopy(NamedTuple):
    """A safety copy, as it was found on the disk."""

    name: str  # its path in the data directory
    cause: str
    size_bytes: int
    may_expire: bool = False
    since_ms: int | None = None


# --- making ----------------------------------------------------------------------------------------------------------


def new_copy(disk: Disk, directory: Path, kind: Kind, sync: Callable[[Path], None] | None = None) -> Path:
    """Return a durable folder for a new copy. Raises ``DiskFull`` and ``StorageFailed``.

    An attempt that has put nothing into its folder leaves it to the next. ``sync`` replaces ``sync_directory``.
    """
    sync = sync or partial(sync_directory, disk)
    earlier = copies_of(disk, directory, kind)
    if earlier and set(_names(disk, earlier[-1])) <= {KEEP_FILE}:
        folder = earlier[-1]
    else:
        number = max(map(number_of, earlier), default=0) + 1
        folder = directory / COPIES_FOLDER / f"{kind}-{number}"

    for path in (folder.parent, folder):
        with _creating(path):
            disk.make_directory(path)
        sync(path.parent)
    return folder


def keep_for_operator(disk: Disk, folder: Path) -> None:
    """Exempt a copy from erasure. Raises ``DiskFull`` and ``StorageFailed``."""
    _mark(disk, folder / KEEP_FILE)


def set_date(disk: Disk, folder: Path, since_ms: int) -> None:
    """Record when a copy's age began to count. The earliest date holds. Raises ``DiskFull`` and ``StorageFailed``."""
    _mark(disk, folder / f"since-{since_ms}")


def has_enough_copies(disk: Disk, directory: Path, kind: Literal["db", "state"]) -> bool:
    return sum(not is_kept(disk, folder) for folder in copies_of(disk, directory, kind)) >= MAX_STATE_COPIES


def set_state_aside(disk: Disk, directory: Path, state: bytes) -> None:
    """Store an embedded node's state as ``SET_ASIDE_FILE``. Raises ``DiskFull`` and ``StorageFailed``.

    The previous file moves into its folder. If there are enough copies, it is replaced, as programs expect.
    """
    file = directory / SET_ASIDE_FILE
    earlier = copies_of(disk, directory, "state")
    names = _names(disk, directory)
    if has_enough_copies(disk, directory, "state") and not is_kept(disk, earlier[-1]):
        erase_copy(disk, directory, earlier[-1])
    elif SET_ASIDE_FILE in names:
        free_name = max(name for name in names if name.startswith(SET_ASIDE_FILE)) + ".earlier"
        target = earlier[-1] / SET_ASIDE_FILE if earlier else directory / free_name
        with _creating(file):
            disk.rename(file, target)
        sync_directory(disk, target.parent)
        sync_directory(disk, directory)

    folder = new_copy(disk, directory, "state")
    draft = folder / "draft"
    write_draft(disk, draft, state, len(state))
    rename_draft(disk, draft, file)
    sync_directory(disk, directory)


def _mark(disk: Disk, file: Path) -> None:
    with _creating(file):
        disk.open_file(file, create=True).close()
    sync_directory(disk, file.parent)


@contextmanager
def _creating(path: Path) -> Iterator[None]:
    try:
        yield
    except FileExistsError:
        pass
    except OSError as error:
        if is_out_of_space(error):
            raise DiskFull(path, 0, error) from error
        raise StorageFailed("make", path, error) from error


# --- finding ---------------------------------------------------------------------------------------------------------


def copies_of(disk: Disk, directory: Path, kind: Kind) -> list[Path]:
    """Return the folders with the copies of one kind, the oldest first. Raises ``StorageFailed``."""
    matches = map(COPY_NAME.fullmatch, _names(disk, directory / COPIES_FOLDER))
    folders = [directory / COPIES_FOLDER / match[0] for match in matches if match and match[1] == kind]
    return sorted(folders, key=number_of)


def number_of(folder: Path) -> int:
    return int(folder.name.rpartition("-")[2])


def is_kept(disk: Disk, folder: Path) -> bool:
    return KEEP_FILE in _names(disk, folder)


def list_copies(disk: Disk, directory: Path) -> list[StoredCopy]:
    """Return all that was set aside in a data directory, by anyone. Raises ``StorageFailed``."""
    names = _names(disk, directory)
    copies = []
    if COPIES_FOLDER in names:
        copies += [_describe(disk, directory, name) for name in _names(disk, directory / COPIES_FOLDER)]
    if SNAPSHOTS_FOLDER in names:
        names += [f"{SNAPSHOTS_FOLDER}/{name}" for name in _names(disk, directory / SNAPSHOTS_FOLDER)]
    if SET_ASIDE_FILE in names and copies_of(disk, directory, "state"):
        names.remove(SET_ASIDE_FILE)

    earlier_prefixes = (DAMAGED_LOG_PREFIX, STATE_FILE + SET_ASIDE_SUFFIX, SET_ASIDE_FILE)
    for name in names:
        if QUARANTINE_NAME.fullmatch(name) or name == RESCUE_FOLDER:
            copies.append(StoredCopy(name, OPERATOR, _size_bytes(disk, directory / name)))
        elif name.startswith(earlier_prefixes) or name.endswith(DAMAGED_SUFFIX):
            copies.append(StoredCopy(name, EARLIER_RELEASE, _size_bytes(disk, directory / name)))

    # An operator may choose a name that is not UTF-8, which no report could hold.
    return [copy._replace(name=copy.name.encode(errors="replace").decode()) for copy in copies]


def _describe(disk: Disk, directory: Path, folder_name: str) -> StoredCopy:
    name = f"{COPIES_FOLDER}/{folder_name}"
    folder = directory / name
    size_bytes = _size_bytes(disk, folder)
    match = COPY_NAME.fullmatch(folder_name)
    if match is None:
        return StoredCopy(name, OPERATOR, size_bytes)

    if _owns_state_file(disk, directory, folder):
        size_bytes += _size_bytes(disk, directory / SET_ASIDE_FILE)
    files = _names(disk, folder)
    dates = [int(date[1]) for date in map(DATE_NAME.fullmatch, files) if date]
    return StoredCopy(name, CAUSES[match[1]], size_bytes, KEEP_FILE not in files, min(dates, default=None))


def _owns_state_file(disk: Disk, directory: Path, folder: Path) -> bool:
    return folder in copies_of(disk, directory, "state")[-1:]


def _names(disk: Disk, folder: Path) -> list[str]:
    with disk_operation("list", folder), suppress(FileNotFoundError, NotADirectoryError):
        return disk.list_directory(folder)
    return []


def _size_bytes(disk: Disk, path: Path, depth: int = MAX_DEPTH) -> int:
    """Return the size of a file, or of all that is readable in a folder."""
    with suppress(OSError):
        try:
            names = disk.list_directory(path)
        except NotADirectoryError:
            return disk.file_size(path)
        if depth:
            return sum(_size_bytes(disk, path / name, depth - 1) for name in names)
    return 0


# --- erasing ---------------------------------------------------------------------------------------------------------


def erase_copy(disk: Disk, directory: Path, folder: Path) -> None:
    """Erase a copy, unless it is kept for the operator. Raises ``StorageFailed``.

    Its date goes last, so what a crash leaves of it is still due.
    """
    if is_kept(disk, folder):
        return
    if _owns_state_file(disk, directory, folder):
        remove_draft(disk, directory / SET_ASIDE_FILE)
        sync_directory(disk, directory)

    with disk_operation("erase", folder), suppress(FileNotFoundError):
        for name in disk.list_directory(folder):
            if not DATE_NAME.fullmatch(name):
                disk.remove_tree(folder / name)
        disk.sync_directory(folder)
        disk.remove_tree(folder)
        disk.sync_directory(folder.parent)
