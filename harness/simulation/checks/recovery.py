"""Recovers copies of the nodes' disks with the production code, without disturbing the run.

A missing sync shows only if the power fails soon after it, so there are many more of these trials than power losses.
Each recovered copy is then damaged: a node must refuse it, report a loss, or recover the same content from it.
The operator's tools must then repair the directory.
"""

import sys
from contextlib import closing
from contextvars import Context
from dataclasses import replace
from functools import partial
from io import BytesIO
from typing import Any, NamedTuple

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.checks.raft import RaftInvariants
from telegraft.harness.simulation.checks.stored_log import LogState
from telegraft.harness.simulation.cluster.machines import DATA_DIR, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.supervisor import Supervisor
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.faults.file_damage import damage_file, segments_of
from telegraft.harness.simulation.faults.injection import RARE_OPERATIONS
from telegraft.impl.node.disk.data_directory import OpenDirectory, last_index, open_directory
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Persisted
from telegraft.impl.raft.messages import Base, HardState
from telegraft.impl.storage.codec import first_sequence_of
from telegraft.impl.storage.errors import LogDamaged, SnapshotDamaged, SnapshotNeeded
from telegraft.impl.storage.identity import IDENTITY_FILE, Identity
from telegraft.impl.storage.peer_pins import PINS_FILE
from telegraft.impl.storage.repair.quarantine import set_aside

TRIAL_RATE = 1 / 25
"""The share of the log's syncs and of the rare disk operations at which a copy is recovered."""

REPAIRS = 2
"""The number of refused copies that a run repairs."""

REFUSED = "damaged directory refused"
COVERAGE = (REFUSED,)


def open_copy(process: NodeProcess, disk: SimulatedDisk, applied_index: int = 0) -> OpenDirectory[Any]:
    """Open a node's data directory on ``disk``. The result's ``machine`` is a buffer with the newest snapshot."""

    def read_snapshot(_identity: object, _base: object, _entries: object, read_blocks: Any) -> Any:
        return BytesIO(b"".join(read_blocks() or ()))

    limits = replace(process.machine.cluster.limits, max_log_memory_bytes=sys.maxsize)  # to compare all entries
    return open_directory(disk, process.machine.config(), read_snapshot, lambda _: applied_index, limits)


class _Content(NamedTuple):
    """What a node recovers from its data directory."""

    identities: object
    log: LogState
    snapshot: object
    snapshot_payload: bytes

    @classmethod
    def of(cls, opened: OpenDirectory[Any]) -> _Content:
        return cls(
            identities=(opened.identity, opened.directory_id, opened.pins.all),
            log=LogState(opened.hard_state, opened.base or Base(), tuple(opened.entries)),
            snapshot=opened.newest,
            snapshot_payload=opened.machine.getvalue(),
        )

    def is_equivalent_to(self, other: _Content, node_id: int) -> bool:
        """A damaged snapshot may be gone, and a repaired log may begin at the snapshot."""
        if self.snapshot == other.snapshot and self.snapshot_payload != other.snapshot_payload:
            return False
        spent_vote = HardState(other.log.hard_state.term, node_id)  # rules out a second vote just as well
        if self.identities != other.identities or self.log.hard_state not in (other.log.hard_state, spent_vote):
            return False
        first = max(self.log.base.index, other.log.base.index) + 1
        last = other.log.last.index
        return self.log.last.index == last and self.log.between(first, last) == other.log.between(first, last)


class RecoveryTrials:
    """Checks at random moments that a power loss would break no promise, and that damage would not go unnoticed."""

    def __init__(
        self, cluster: SimulatedCluster, supervisor: Supervisor, raft: RaftInvariants, journal: Journal
    ) -> None:
        self._cluster = cluster
        self._raft = raft
        self._journal = journal
        self.random = substream(cluster.seed, "recovery trials")
        journal.observe(cluster.on_start, self._observe)
        journal.observe(supervisor.on_disk_operation, self._before_disk_operation)

    def _observe(self, process: NodeProcess) -> None:
        self._journal.observe(process.node.raft.driver.on_step, partial(self._step, process))

    def _before_disk_operation(self, process: NodeProcess, name: str, _path: object) -> None:
        if name in RARE_OPERATIONS:
            self._draw(process)

    def _step(self, process: NodeProcess, _core: Core, event: Event, _effects: Effects) -> None:
        if type(event) is Persisted:
            self._draw(process)

    def _draw(self, process: NodeProcess) -> None:
        if process.machine.may_have_forgotten:
            return  # its real restarts are checked instead
        if not process.has_ended and self.random.random() < TRIAL_RATE:
            Context().run(self._try, process)  # an empty context keeps its messages out of the node's log

    def _try(self, process: NodeProcess) -> None:
        """Check that a node could recover from a power loss at this moment, using a copy of its disk.

        Then damage one file of the copy, and check that the damage is either detected or harmless.
        """
        name = f"after a power loss now, node {process.node_id}"
        disk = process.machine.disk.crash(self.random)
        disk.capacity_bytes = None  # the original disk may be full
        applied_index = process.node.raft.machine.applied_index if process.has_recovered else 0
        try:
            opened = open_copy(process, disk, applied_index)
        except Exception as error:  # of any kind: it comes from the node's code, not from this check
            self._journal.fail("log-durability", f"{name} cannot start: {error}")
            return
        with closing(opened):
            content = _Content.of(opened)

        incarnation = opened.incarnation.stored.current
        self._raft.check_promises(
            process.machine, incarnation, name, opened.hard_state, last_index(opened.base, opened.entries)
        )
        if process.has_recovered:
            # A pin records which data directory a peer uses. Pins must be durable too.
            *peer_pins, _own_pin = process.node.raft.peer_verifier.known()
            lost_pins = set(peer_pins) - set(opened.pins.all)
            if lost_pins:
                peer_id = min(lost_pins).node_id
                self._journal.fail("pin-durability", f"{name} forgets the data directory of node {peer_id}")

        # With a damaged file, the node must refuse to start, report a loss, or recover the same content.
        damage = self._damage(disk, opened)
        try:
            damaged = open_copy(process, disk)
        except LogDamaged, SnapshotDamaged, SnapshotNeeded:
            self._journal.coverage[REFUSED] += 1
            if self._journal.coverage[REFUSED] <= REPAIRS:
                self._repair(process, disk, opened.identity, f"node {process.node_id}, on which {damage},")
        except Exception as error:
            self._journal.fail("wrong-repair", f"{name} raises {error!r} if {damage}")
        else:
            with closing(damaged):
                is_reported = damaged.integrity.stored.fenced or damaged.integrity.stored.unrepaired
                if not is_reported and not _Content.of(damaged).is_equivalent_to(content, process.node_id):
                    self._journal.fail("unnoticed-damage", f"{name} starts with other content if {damage}")

    def _repair(self, process: NodeProcess, disk: SimulatedDisk, owner: Identity, name: str) -> None:
        """Repair a damaged data directory with ``set_aside``, as an operator would, and check the result.

        The old files must be preserved, and the node must start empty with a new identity, even after a power loss.
        ``owner`` is the node's old identity, and ``name`` names the node in failure messages.
        """
        files = [file for file in disk.list_directory(DATA_DIR) if first_sequence_of(file) or file == IDENTITY_FILE]
        contents = [disk.read_file(DATA_DIR / file) for file in files]
        moved = set_aside(disk, DATA_DIR, segment_bytes=self._cluster.limits.segment_bytes)
        if moved.before != owner or contents != [disk.read_file(moved.folder / file) for file in files]:
            self._journal.fail("wrong-repair", f"{name} loses its files or its identity when they are set aside")

        after_power_loss = disk.crash(substream(self._cluster.seed, "repair"))
        with closing(open_copy(process, after_power_loss)) as new:
            is_empty = not (new.hard_state.term or new.entries or new.newest or new.pins.all)
            has_new_identity = new.identity == moved.after and moved.after.incarnation != owner.incarnation
            if not is_empty or not has_new_identity:
                self._journal.fail("wrong-repair", f"{name} does not start anew after its files are set aside")

    def _damage(self, disk: SimulatedDisk, opened: OpenDirectory[Any]) -> str:
        """Damage a random file of a data directory in a detectable way, and return a description of the damage."""
        random = self.random
        names = disk.list_directory(DATA_DIR)
        segments = segments_of(disk)
        others = [DATA_DIR / name for name in (IDENTITY_FILE, PINS_FILE) if name in names]
        snapshots = [opened.newest.path] if opened.newest else segments

        # Log segments are listed twice to make them the most likely target.
        candidates = random.choice((segments, segments, others, snapshots))
        path = random.choice(candidates)
        return damage_file(disk, path, random, may_remove=path in segments[:-1])
