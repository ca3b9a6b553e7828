"""Pin each peer to the first data directory it connects with (trust on first use).

An initial member that lost its disk and was initialized again keeps its node id and incarnation but has forgotten its
votes and entries, and Raft cannot detect that. So this node pins the directory id (see ``identity``) that each (node
id, incarnation) first presents, and rejects any other. The pin is durable before the peer's first message is delivered,
so a crash cannot lose it. Nodes exchange pins when they connect, so a joining node also knows members it has not met.

Not detected: an old copy of a directory, which has the same id; and a member that was reinitialized before any running
node saw its first directory id (a format 2 directory gets one only when it is upgraded).

The ``pins`` file (see ``checksummed_file``) keeps the last ``MAX_PINS_PER_NODE`` incarnations of each node id, and the
peers' releases and addresses. Earlier releases ignore those, so the file's format number is unchanged.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from telegraft.impl.runtime import formats
from telegraft.impl.storage.checksummed_file import decode_line, encode_line, read_if_exists, replace_file
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.incarnation_file import directory_key
from telegraft.impl.storage.spare_copy import read_file_or_copy, replace_file_and_copy

PINS_FILE = "pins"
PINS_DRAFT = "pins.draft"
PINS_FORMAT = formats.PINS

SUPERSEDED_FILE = "pins.superseded"
"""Exists if a majority of another cluster has pinned a different directory for this node."""

MAX_PINS_PER_NODE = 8


def peer_key(node_id: int, incarnation: int) -> tuple[int, int]:
    """Return the key of a peer's records. It stays the same when the peer is repaired."""
    return node_id, directory_key(incarnation)


class Pin(NamedTuple):
    """A record that binds a peer's node id and incarnation to the id of the only data directory accepted for it."""

    node_id: int
    incarnation: int
    directory_id: str

    @property
    def key(self) -> tuple[int, int]:
        return peer_key(self.node_id, self.incarnation)


class PeerVersion(NamedTuple):
    """What the release and the options of a pinned peer support; see ``impl/node/membership/member_versions.py``."""

    node_id: int
    incarnation: int
    revision: int  # counts the observed changes, so that the newer of two records is known
    format: int
    schema: int
    has_program: bool

    @property
    def key(self) -> tuple[int, int]:
        return peer_key(self.node_id, self.incarnation)


class _PinsLine(msgspec.Struct, frozen=True, omit_defaults=True):
    format: int
    pins: tuple[Pin, ...]
    versions: tuple[PeerVersion, ...] = ()
    addresses: dict[int, str] = {}


class Pins:
    """The stored records (pins) of which data directory each peer must use. One thread at a time may change them."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        """Load the peers' stored directory ids, if any. Raises ``LogDamaged``, ``FormatTooNew``, ``StorageFailed``."""
        self._disk = disk
        self._directory = directory
        stored = self._read()
        self.versions = stored.versions
        self.addresses = stored.addresses
        self.all = stored.pins
        """All pins, the earliest first."""
        self.is_superseded = read_if_exists(disk, directory / SUPERSEDED_FILE) is not None

    def _read(self) -> _PinsLine:
        file = self._directory / PINS_FILE
        content = read_file_or_copy(self._disk, file)
        if content is None:
            return _PinsLine(PINS_FORMAT, ())
        what = "the record of the peers' directories"
        return decode_line(file, content, _PinsLine, what, oldest=PINS_FORMAT, newest=PINS_FORMAT)

    def directory_of(self, node_id: int, incarnation: int) -> str:
        """Return the data directory id recorded for this node id and incarnation, or an empty string."""
        return next((pin.directory_id for pin in self.all if pin.key == peer_key(node_id, incarnation)), "")

    def new_pins(self, own: Pin, reported: Iterable[Pin] = ()) -> list[Pin]:
        """Return the pins (node-to-directory bindings) from a connecting peer that are not recorded yet.

        ``own`` is the peer's own pin, and only it can evict an older one. A ``reported`` pin, which is about another
        node, is skipped if that node already has ``MAX_PINS_PER_NODE``.
        """
        found: list[Pin] = []
        count = Counter(pin.node_id for pin in self.all)
        for pin in (own, *reported):
            known = self.directory_of(pin.node_id, pin.incarnation) or any(one.key == pin.key for one in found)
            if not known and (pin is own or count[pin.node_id] < MAX_PINS_PER_NODE):
                found.append(pin)
                count[pin.node_id] += 1
        return found

    def add(self, new_pins: Sequence[Pin]) -> None:
        """Durably record peers' directory ids. Raises ``DiskFull``, which changes nothing, or ``StorageFailed``."""
        remembered = [*self.all, *new_pins]
        for node_id in {pin.node_id for pin in new_pins}:
            of_the_node = [pin for pin in remembered if pin.node_id == node_id]
            for pin in of_the_node[: max(len(of_the_node) - MAX_PINS_PER_NODE, 0)]:
                remembered.remove(pin)
        self._write(_PinsLine(PINS_FORMAT, tuple(remembered), self.versions, self.addresses))

    def set_versions(self, versions: tuple[PeerVersion, ...]) -> None:
        """Durably replace the records of the peers' releases. Raises like ``add``."""
        self._write(_PinsLine(PINS_FORMAT, self.all, versions, self.addresses))

    def set_address(self, node_id: int, address: str) -> None:
        """Durably record the host:port that a peer has announced. Raises like ``add``."""
        self._write(_PinsLine(PINS_FORMAT, self.all, self.versions, self.addresses | {node_id: address}))

    def mark_superseded(self) -> None:
        """Durably record that this directory must not serve. Raises like ``add``."""
        note = (
            b"A majority of the cluster knows another data directory for this node. "
            b"See `telegraft manual operations/alarms`.\n"
        )
        replace_file(self._disk, self._directory / SUPERSEDED_FILE, self._directory / PINS_DRAFT, note)
        self.is_superseded = True

    def _write(self, line: _PinsLine) -> None:
        replace_file_and_copy(self._disk, self._directory / PINS_FILE, encode_line(line))
        self.all = line.pins
        self.versions = line.versions
        self.addresses = line.addresses
