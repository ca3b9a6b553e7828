"""Stores the incarnation as which a node takes part in Raft, once its log has been repaired.

A directory keeps its identity for life, because its segments, its database and its peers' pins name it. A node that may
have forgotten something takes a new incarnation (``telegraft.impl.node.integrity``). All incarnations of one directory
share their low bits, so any node can tell a repaired member from another directory, however old its own log is.
"""

from collections.abc import Collection
from pathlib import Path
from random import Random

import msgspec

from telegraft.impl.runtime import formats
from telegraft.impl.storage.checksummed_file import decode_line, encode_line
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import LogDamaged
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.spare_copy import read_file_or_copy, replace_file_and_copy

INCARNATION_FILE = "incarnation"
INCARNATION_FORMAT = formats.INCARNATION

DIRECTORY_BITS = 32
RANDOM_BITS = 31
"""The high bits are random, because a directory that was rolled back would repeat a count."""


def directory_key(incarnation: int) -> int:
    """Return what all incarnations of one data directory have in common."""
    return incarnation % (1 << DIRECTORY_BITS)


def is_same_directory(incarnation: int, other: int) -> bool:
    """Return whether two incarnations of a node belong to one data directory."""
    return directory_key(incarnation) == directory_key(other)


class Incarnations(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of the file."""

    format: int
    current: int
    retired: tuple[int, ...] = ()
    fenced: str = ""  # why ``current`` was taken, until it has the place of the retired ones
    reclaims_vote: bool = False  # while fenced, whether a retired one was found to be a voter

    def renewed(self, reason: str, entropy: Random, forgotten: Collection[int] = ()) -> Incarnations:
        """Return the content after retiring the current incarnation, and any that the directory had ``forgotten``."""
        retired = (*self.retired, self.current, *forgotten)
        current = self.current
        while current in retired:
            current = entropy.getrandbits(RANDOM_BITS) << DIRECTORY_BITS | directory_key(current)
        assert is_same_directory(current, self.current), "peers recognize the directory of a repaired node"
        return msgspec.structs.replace(self, current=current, retired=retired, fenced=reason)


class IncarnationFile:
    """The file of one data directory, and its spare copy. One thread at a time may call ``save``."""

    def __init__(self, disk: Disk, directory: Path, identity: Identity) -> None:
        """Load the file, if there is one. Raises ``FormatTooNew`` or ``StorageFailed``."""
        self._disk = disk
        self._file = directory / INCARNATION_FILE
        self.stored = Incarnations(INCARNATION_FORMAT, identity.incarnation)
        self.was_damaged = False

        content = read_file_or_copy(disk, self._file)
        if content is None:
            return
        try:
            self.stored = decode_line(self._file, content, Incarnations, "it", oldest=1, newest=INCARNATION_FORMAT)
        except LogDamaged:
            self.was_damaged = True

    def is_lost(self, seen: int) -> bool:
        """Return whether both files are damaged, or lack an incarnation that was ``seen`` in them (0: none)."""
        return self.was_damaged or seen not in (0, self.stored.current, *self.stored.retired)

    def save(self, incarnations: Incarnations) -> None:
        """Replace the file durably. Raises ``StorageFailed``, or ``DiskFull``, which changes nothing."""
        replace_file_and_copy(self._disk, self._file, encode_line(incarnations))
        self.stored = incarnations
