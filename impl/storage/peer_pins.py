"""The record of each peer's data directory: the first one that connected is the only one accepted, for good.

Theory of operation
-------------------
A founding member that lost its disk and was initialised a second time has the same node id and incarnation as before,
but has forgotten its votes and entries. No message of Raft tells the two apart. The *directory id* does (see
``identity``): when a (node id, incarnation) connects for the first time, this node *pins* the directory id that it
shows, and from then on refuses any other. A pin is durable before the first message of that peer is delivered:
otherwise a crash could forget which directory this node had relied on.

Nodes also exchange their pins when they connect, and record those of others like their own: a node that joins a group
knows the directories of all members before it has connected to each of them.

*What this cannot see*: a founding member that was initialised again before any running node had connected to its first
directory (or, for a directory of the format before, before its first start with this release); and an old copy of a
directory, which has the id of the original.

*On disk* this is the file ``pins``: see ``checked_line``. *Bounded*: for each node id the last ``MAX_PINS_OF_A_NODE``
are kept. Each is for another incarnation, so a pin is dropped only after its node has been replaced that many times.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from impl.storage.checksummed_file import decode_line, encode_line, read_if_there, replace_file
from impl.storage.disk import Disk

PINS_FILE = "pins"
PINS_DRAFT = "pins.draft"
PINS_FORMAT = 1

MAX_PINS_OF_A_NODE = 8


class Pin(NamedTuple):
    """The only data directory that is accepted for one incarnation of a node."""

    node_id: int
    incarnation: int
    directory_id: str


class _PinsLine(msgspec.Struct, frozen=True):
    format: int
    pins: tuple[Pin, ...]


class Pins:
    """The pins of one data directory. One thread at a time may call ``add``."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        """Read the record; there is none before the first peer has connected.

        Raises ``LogDamaged``, ``FormatTooNew``, ``StorageFailed``.
        """
        self._disk = disk
        self._directory = directory
        self.all: tuple[Pin, ...] = self._read()
        """All pins, the earliest first."""

    def _read(self) -> tuple[Pin, ...]:
        file = self._directory / PINS_FILE
        content = read_if_there(self._disk, file)
        if content is None:
            return ()
        what = "the record of the peers' directories"
        return decode_line(file, content, _PinsLine, what, oldest=PINS_FORMAT, newest=PINS_FORMAT).pins

    def directory_of(self, node_id: int, incarnation: int) -> str:
        """The id of the only directory that is accepted for this incarnation; empty if none has connected yet."""
        return next((pin.directory_id for pin in self.all if pin[:2] == (node_id, incarnation)), "")

    def news(self, met: Pin, told: Iterable[Pin] = ()) -> list[Pin]:
        """The pins that are not recorded yet: that of a peer that has just connected (``met``), and those that it
        reports (``told``) as far as there is room. Only a peer that connects replaces an earlier incarnation."""
        found: list[Pin] = []
        count = Counter(pin.node_id for pin in self.all)
        for pin in (met, *told):
            known = self.directory_of(pin.node_id, pin.incarnation) or any(one[:2] == pin[:2] for one in found)
            if not known and (pin is met or count[pin.node_id] < MAX_PINS_OF_A_NODE):
                found.append(pin)
                count[pin.node_id] += 1
        return found

    def add(self, news: Sequence[Pin]) -> None:
        """Record new pins durably. Raises ``DiskFull``, without effect, and ``StorageFailed``."""
        remembered = [*self.all, *news]
        for node_id in {pin.node_id for pin in news}:
            of_the_node = [pin for pin in remembered if pin.node_id == node_id]
            for pin in of_the_node[: max(len(of_the_node) - MAX_PINS_OF_A_NODE, 0)]:
                remembered.remove(pin)
        content = encode_line(_PinsLine(PINS_FORMAT, tuple(remembered)))
        replace_file(self._disk, self._directory / PINS_FILE, self._directory / PINS_DRAFT, content)
        self.all = tuple(remembered)
