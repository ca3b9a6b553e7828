"""Storage errors, with messages that advise the operator what to do next.

``StorageFailed`` is fatal: after a failed write or fsync, the disk's content is unknown until the log is reopened.
``DiskFull`` is temporary. Errors at startup keep the node from starting, unless ``telegraft.impl.node.integrity``
repairs them.
"""

import errno
import shlex
from pathlib import Path

NO_SPACE_ERRNOS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""The errno values for a full file system, an exhausted quota and the file size limit (``ulimit -f``)."""

RECOVERY_ADVICE = (
    "Nothing was changed. A starting node repairs its log if it can (see `telegraft manual operations/recovery`). "
    "If no majority is intact, stop all nodes and run `telegraft recover`. "
    "To replace the node instead, `telegraft doctor "
    "--set-aside` keeps the files and prints the steps. "
    "Do not empty the directory and format it as the same member, and do not use an older copy: the node could vote "
    "twice in one term and forget what it has acknowledged."
)


def is_out_of_space(error: BaseException) -> bool:
    """Return whether an operation failed only for lack of space."""
    return isinstance(error, OSError) and error.errno in NO_SPACE_ERRNOS


def space_advice(error: OSError) -> str:
    """Return advice on freeing space, without a final period."""
    if error.errno == errno.EDQUOT:
        return "free some space, or raise the disk quota of the node's account"
    if error.errno == errno.EFBIG:
        return "raise the limit on the size of a file (`ulimit -f`, LimitFSIZE)"
    return "free some space on this file system"


class StorageError(Exception):
    """Base class of storage errors."""


class StorageFailed(StorageError):
    """A disk ``operation`` ("write", "sync", ...) on ``file`` failed. The process must restart to use the log again."""

    def __init__(self, operation: str, file: Path, error: OSError) -> None:
        if is_out_of_space(error):
            how = space_advice(error)
            advice = f"{how[0].upper()}{how[1:]}, then start the node again: nothing synced is lost."
        elif error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
            advice = "Give the user of this process write permission, then start the node again."
        elif error.errno in (errno.EMFILE, errno.ENFILE):
            advice = "Raise the limit on open files (`ulimit -n`, LimitNOFILE), then start the node again."
        elif error.errno == errno.ENOMEM:
            advice = "Free some memory, then start the node again."
        elif error.errno == errno.ENOENT:
            advice = "If the data directory was moved, move it back. If it was deleted, replace the node."
        else:
            advice = "Check the disk (kernel log, SMART), then start the node again: it recovers from its log."
        super().__init__(f"{operation} of {file} failed: {error.strerror or error}. The node stops. {advice}")
        self.operation = operation
        self.file = file
        self.error = error


class DiskFull(StorageError):
    """There is no space for ``needed_bytes`` in ``file``: a frame, a new segment or a snapshot chunk.

    Existing data is unchanged and usable, and the call can be retried once there is space.
    """

    def __init__(self, file: Path, needed_bytes: int, error: OSError) -> None:
        super().__init__(
            f"no space for {needed_bytes} bytes in {file}: {error.strerror or error}. Nothing is lost; "
            f"{space_advice(error)}, and the node resumes automatically."
        )
        self.file = file
        self.needed_bytes = needed_bytes
        self.error = error


class LogDamaged(StorageError):
    """Durable data is corrupt at byte ``offset`` of ``file``.

    ``good_frames`` counts the intact frames before the damage and ``good_index`` is their last entry; None if unknown.
    """

    def __init__(
        self, file: Path, offset: int, problem: str, *, good_frames: int | None = None, good_index: int | None = None
    ) -> None:
        known = (
            f" Intact before it: {good_frames} frames, entries up to {good_index}." if good_frames is not None else ""
        )
        super().__init__(f"{file} is damaged at byte {offset}: {problem}.{known} {RECOVERY_ADVICE}")
        self.file = file
        self.offset = offset
        self.problem = problem
        self.good_frames = good_frames
        self.good_index = good_index


class EntriesLost(StorageError):
    """The log ends at ``last_index``, but the state machine has applied entries up to ``applied_index``."""

    def __init__(self, directory: Path, last_index: int, applied_index: int) -> None:
        super().__init__(
            f"the log in {directory} ends at entry {last_index}, and the node has applied entries up to "
            f"{applied_index}: the end of the log is lost, and with it entries that this node acknowledged. "
            f"{RECOVERY_ADVICE}"
        )
        self.last_index = last_index
        self.applied_index = applied_index


class SnapshotNeeded(StorageError):
    """The log starts after ``base_index``, and no snapshot covers the earlier entries."""

    def __init__(self, directory: Path, base_index: int) -> None:
        super().__init__(
            f"the log in {directory} begins after entry {base_index}, and no snapshot covers the earlier entries. "
            "Nothing was changed. If a snapshot was moved away, put it back; otherwise run `telegraft doctor` to see "
            "what is left, and `telegraft recover` to use it."
        )


class SnapshotMissing(StorageError):
    """The snapshot file does not exist, or was moved aside because it is damaged; ``why`` gives the details."""

    def __init__(self, file: Path, why: str = "") -> None:
        super().__init__(f"snapshot {file} does not exist{f': {why}' if why else ''}")


class SnapshotUnreachable(SnapshotMissing):
    """Looking the snapshot file up has failed, so it is unknown whether it exists."""

    def __init__(self, file: Path, cause: str) -> None:
        StorageError.__init__(self, f"snapshot {file} cannot be looked up: {cause}")


class SnapshotDamaged(StorageError):
    """A snapshot is corrupt. ``offset`` is the position of the first damaged header, block or footer in ``file``."""

    def __init__(self, file: Path, offset: int, problem: str) -> None:
        super().__init__(
            f"{file} is damaged at byte {offset}: {problem}. Run `telegraft doctor` to see whether the log "
            "needs this file, and what to do."
        )
        self.file = file
        self.offset = offset
        self.problem = problem


class NotFormatted(StorageError):
    """The directory was never formatted for a node, or a crash interrupted the formatting."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            f"{directory} has not been formatted for a node. Run `telegraft init --config FILE` for an initial member "
            "of a new cluster, or add `--join` for a node that will join one. If this node has run before, look for "
            "its data first: this may be the wrong directory, or a disk that is not mounted."
        )


class QuarantineInterrupted(NotFormatted):
    """A damaged node's files were moved aside to ``folder``, but the data directory was not formatted again."""

    def __init__(self, directory: Path, folder: Path) -> None:
        StorageError.__init__(
            self,
            f"the files of {directory} were set aside in {folder}, but it was not formatted again. To finish, run "
            f"`telegraft doctor {shlex.quote(str(directory))} --set-aside`. Do not format it as an initial member: "
            "this node has run before, and the cluster could lose acknowledged entries.",
        )
        self.folder = folder


class OrphanedNodeFiles(StorageError):
    """The log and the identity file are missing, but the files ``names`` show that a node has run here."""

    def __init__(self, directory: Path, names: list[str]) -> None:
        super().__init__(
            f"{directory} holds {', '.join(names)} of a node that has run here, but neither its log nor its "
            "identity file. Nothing was changed. Look for them first. If they are lost, move the directory away and "
            "replace the node: `telegraft member remove`, `telegraft init --join`, `telegraft node`, `telegraft member "
            "add`. Do not format it as the same member: the cluster could lose acknowledged entries. If no majority "
            "is intact, run `telegraft recover` instead."
        )


class AlreadyFormatted(StorageError):
    """The directory cannot be formatted, because it already belongs to the node ``found``."""

    def __init__(self, directory: Path, found: str) -> None:
        super().__init__(
            f"{directory} is already formatted for {found}. Nothing was changed. Start that node, or give the "
            "new one a directory of its own."
        )


class FormatTooOld(StorageError):
    """``file`` has the format ``found``, which is older than ``supported``, the oldest that this release reads."""

    def __init__(self, file: Path, found: int, supported: int) -> None:
        super().__init__(
            f"{file} is in format {found}, this release reads formats from {supported} on. Nothing was changed. Start "
            "this node with the release that wrote the directory, or move the directory away and add the node to its "
            "cluster again: `telegraft member remove`, `telegraft init --join`, `telegraft member add`."
        )


class FormatTooNew(StorageError):
    """``file`` has the format ``found``, which is newer than ``supported``, the newest that this release reads."""

    def __init__(self, file: Path, found: int, supported: int) -> None:
        super().__init__(
            f"{file} is in format {found}, this release reads formats up to {supported}. Nothing was changed. "
            "Start this node with the release that wrote the directory, or a later one."
        )
        self.file = file
        self.found = found
        self.supported = supported


class WrongIdentity(StorageError):
    """The directory belongs to the node ``found``, and not to ``expected``."""

    def __init__(self, file: Path, found: str, expected: str) -> None:
        super().__init__(
            f"{file} belongs to {found}, but this process was started as {expected}. Nothing was changed. "
            "Give this node a data directory of its own, or correct its cluster name and node id."
        )


class DirectoryInUse(StorageError):
    """Another process (``holder``, if known) has locked the directory."""

    def __init__(self, directory: Path, holder: str) -> None:
        super().__init__(
            f"{directory} is in use by another process{f' ({holder})' if holder else ''}. "
            "Stop that one first, or give this node a data directory of its own."
        )


class disk_operation:
    """Context manager that converts ``OSError`` to ``StorageFailed``.

    It is a class because it runs several times per batch, and ``contextmanager`` would take three times as long.
    """

    __slots__ = ("_file", "_operation")

    def __init__(self, operation: str, file: Path) -> None:
        self._operation = operation
        self._file = file

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError):
            raise StorageFailed(self._operation, self._file, error) from error
