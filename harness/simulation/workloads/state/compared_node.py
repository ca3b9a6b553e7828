"""Defines a node whose state is a few numbers that can go wrong in every way, and checks each of its comparisons."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.simulation.workloads.state.bare_nodes import BareNode
from harness.simulation.workloads.state.verdict import require, require_equal
from impl.node.data_directory import open_directory
from impl.node.environment import Environment
from impl.node.integrity.comparison import DISPUTED, DIVERGED, ComparisonStatistics, Participation
from impl.node.integrity.state_marker import MARKER_FILE
from impl.node.node import Node
from impl.node.state_machine import Application, SnapshotAbandoned, StateDigest
from impl.raft.messages import Base, Entry
from impl.runtime.config import NodeConfig
from impl.runtime.formats import FORMAT
from impl.runtime.limits import Limits
from impl.storage.snapshots import Snapshot
from spec import state_comparison

VOTERS = (1, 2, 3)
PERIOD_S = 3.0
SNAPSHOT_ENTRIES = 6
TICK_S = 0.2

MAX_VIEWS = 3
"""A node reads its state for two comparisons at most, and for a snapshot of its own."""

PADDING = b" " * 600
"""Makes a snapshot several chunks long."""

RESULT = "comparison-result"
REBUILD = "state-rebuild"


class Content(msgspec.Struct, frozen=True):
    applied_index: int = 0
    index_sum: int = 0
    error: int = 0  # makes the state wrong
    layout: int = 0  # changes the exported bytes, but not the state


class Unreadable(Exception):
    """The state is corrupt."""


class Busy(Exception):
    """The state cannot be read just now."""


@dataclass
class Conditions:
    """What an episode has done to a node."""

    was_damaged: bool = False
    unreadable_at: str = ""  # "open", "export" or "verify"
    busy_at: str = ""  # "open" or "export"
    abandons: int = 0  # the number of exports
    export_s: float = 0.0
    method: str = "sum"
    format: int = FORMAT


class Reading(NamedTuple):
    """A node's finished part in a round."""

    part: Participation
    began_s: float
    ended_s: float


class _View:
    def __init__(self, machine: _Machine, *, verifies: bool) -> None:
        self.content = machine.content
        self.applied_index = machine.applied_index
        self.verifies = verifies
        self.conditions = machine.node.conditions
        self.digest: StateDigest | None = None
        self.is_unreadable = self.conditions.unreadable_at == "export" or (
            verifies and self.conditions.unreadable_at == "verify"
        )
        self._machine = machine

    def write_to(self, write: Callable[[bytes], object]) -> None:
        self._machine.node.worked_s += self.conditions.export_s / 2
        write(msgspec.json.encode(self.content))
        if self.is_unreadable:
            raise Unreadable
        if self.conditions.busy_at == "export":
            raise Busy
        if self.conditions.abandons:
            self.conditions.abandons -= 1
            raise SnapshotAbandoned
        write(PADDING)

    def compute_digest(self, exported: bytes) -> StateDigest:
        method = self.conditions.method
        self.digest = StateDigest(repr((method, replace(self.content, layout=0))).encode(), method, exported)
        return self.digest

    def close(self) -> None:
        if self in self._machine.views:
            self._machine.views.remove(self)


class _Machine:
    """A ``StateMachine`` that outlasts a restart, as a database does."""

    uncommitted = 0

    def __init__(self, node: ComparedNode, content: Content) -> None:
        self.node = node
        self.content = content
        self.views: list[_View] = []

    @property
    def applied_index(self) -> int:
        return self.content.applied_index

    def apply(self, entries: Sequence[Entry], *, commit: bool) -> list[bytes | None]:
        for entry in entries:
            require_equal("apply-order", f"the next entry of {self.node}", entry.index, self.applied_index + 1)
            index_sum = self.content.index_sum + entry.index
            self.content = replace(self.content, applied_index=entry.index, index_sum=index_sum)
        return [entry.payload or None for entry in entries]

    def query(self, query: object) -> Content:
        return self.content

    def open_snapshot(self, *, verify: bool = False) -> _View:
        conditions = self.node.conditions
        self.node.worked_s += conditions.export_s / 2
        if conditions.unreadable_at == "open":
            raise Unreadable
        if conditions.busy_at == "open":
            raise Busy
        self.views.append(_View(self, verifies=verify))
        require(len(self.views) <= MAX_VIEWS, "queue-bound", f"{self.node} has {len(self.views)} views of its state")
        return self.views[-1]

    def restore(self, blocks: Iterable[bytes]) -> None:
        self.content = msgspec.json.decode(b"".join(blocks), type=Content)
        self.node.conditions.unreadable_at = ""
        require(not self.content.error, "damage-spread", f"{self.node} installs a snapshot of a wrong state")

    def rebuild(self, blocks: Iterable[bytes]) -> None:
        node = self.node
        node.steps.note(f"{node} is rebuilt")
        require(DIVERGED in node.raft.alarms, REBUILD, f"{node} is rebuilt while it is in service")
        require(node.has_marker, REBUILD, f"{node} is rebuilt before a restart would keep it out of service")
        node.rebuilds += 1
        self.restore(blocks)
        node.rebuilt_index = self.applied_index

    def digest(self) -> str:
        return repr(self.content)

    def commit(self) -> None:
        pass

    def close(self) -> None:
        pass


class ComparedNode(BareNode):
    """One of three voters."""

    limits = Limits(
        segment_bytes=8192,
        snapshot_chunk_bytes=300,
        comparison_period_s=PERIOD_S,
        snapshot_pause_s=1.0,
        disk_check_s=20.0,
        retry_pause_s=0.2,
        transfer_active_s=0.3,
    )

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.options = {
            "tick_ms": int(TICK_S * 1000),
            "heartbeat_ticks": 2,
            "election_ticks": 5,
            "snapshot_entries": SNAPSHOT_ENTRIES,
            "keep_entries": 100,
        }
        self.conditions = Conditions()
        self.machine = _Machine(self, Content())
        self.readings: list[Reading] = []
        """Those of the current process in which it read its state."""
        self.rebuilds = 0
        self.rebuilt_index = 0
        """The entry whose state the last rebuild has installed."""

    @property
    def is_wrong(self) -> bool:
        return bool(self.machine.content.error or self.conditions.unreadable_at)

    @property
    def has_marker(self) -> bool:
        return MARKER_FILE in self.files_in("")

    @property
    def full_readings(self) -> list[Reading]:
        return [reading for reading in self.readings if reading.part.round.is_full]

    def open(self, config: NodeConfig, environment: Environment) -> Callable[[], Awaitable[None]]:
        application = Application(
            to_entry=bytes,
            encode_command=bytes,
            decode_command=bytes,
            encode_response=bytes,
            decode_response=bytes,
            storage_errors=(Unreadable, Busy),
            is_disk_full=lambda error: False,
            is_damage=lambda error: isinstance(error, Unreadable),
            digest=_View.compute_digest,
            announce=lambda hello: replace(hello, format=self.conditions.format),
        )
        opened = open_directory(self.disk, config, self._open_machine, limits=self.limits)
        raft = Node(config, environment, opened, application)
        self.raft = raft
        self.readings = []
        self._was_out_of_service = DIVERGED in raft.alarms
        require_equal(REBUILD, f"whether {self} starts out of service", DIVERGED in raft.alarms, self.has_marker)

        fresh = ComparisonStatistics(rounds=0, seconds=0.0, interval_s=PERIOD_S, age_s=0.0)
        require_equal("statistics", "the comparisons of a new process", raft.comparisons.statistics(), fresh)

        raft.alarms.on_change.append(self._check_alarms)
        vars(raft.comparisons)["read"] = partial(self._read, raft.comparisons.read)
        vars(raft.snapshotter)["adopt"] = partial(self._adopt, raft.snapshotter.adopt)
        return partial(raft.run, self)

    def _open_machine(
        self, _: object, base: Base, entries: list[Entry], read: Callable[[], Iterable[bytes] | None]
    ) -> _Machine:
        self.machine = _Machine(self, self.machine.content)
        if self.machine.applied_index < base.index or isinstance(self.exit_error, Unreadable):
            self.machine.restore(read() or [b"{}"])
        return self.machine

    def stored_content(self, snapshot: Snapshot) -> Content:
        file = self.disk.read_file(snapshot.path)
        return msgspec.json.decode(file[file.index(b'{"applied_index"') : file.index(PADDING)], type=Content)

    def _adopt(self, adopt: Callable[..., None], snapshot: Snapshot, **options: bool) -> None:
        content = self.stored_content(snapshot)
        require(not content.error, "damage-spread", f"{self} replaces its log with a snapshot of a wrong state")
        require_equal(
            "snapshot-content", f"the state in a snapshot of {self}", content.applied_index, snapshot.base.index
        )
        adopt(snapshot, **options)

    def _check_alarms(self) -> None:
        is_out_of_service = DIVERGED in self.raft.alarms
        self.steps.note(f"{self} has the alarms {sorted(self.raft.alarms.details())}")
        if is_out_of_service:
            require(self.conditions.was_damaged, RESULT, f"{self} leaves service, although its state is right")
        elif self._was_out_of_service:
            require(not self.is_wrong, REBUILD, f"{self} returns to service with a wrong state")
            if self.raft.comparisons.is_possible:
                is_confirmed = any(reading.part.result == "confirmed" for reading in self.full_readings[-2:])
                require(is_confirmed, REBUILD, f"{self} returns to service before a full comparison confirms it")
        self._was_out_of_service = is_out_of_service

    async def _read(self, read: Callable[..., Awaitable[None]], part: Participation, *write: object) -> None:
        view = part.state
        process = self.process
        began_s = self.clock.now
        await read(part, *write)
        if process is not self.process:
            return

        own = part.tally.readings[self.node_id]
        if isinstance(view, _View):
            announced = (part.round.index, part.round.is_full)
            require_equal(RESULT, f"(index, is verified) of {self}", (view.applied_index, view.verifies), announced)
            require_equal(
                RESULT, f"the report of {self}", (own.digest, own.is_damaged), (view.digest, view.is_unreadable)
            )
        require_equal(RESULT, f"whether {self} has read its state", part.was_read, bool(own.digest or own.is_damaged))
        if part.was_read:
            self.steps.note(f"{self} compares entry {part.round.index}: {part.result}")
            self._check_conclusion(part)
            self.readings.append(Reading(part, began_s, self.clock.now))
            require_equal(
                "statistics", "the comparisons", self.raft.comparisons.statistics().rounds, len(self.readings)
            )

    def _check_conclusion(self, part: Participation) -> None:
        """Check a result against the specification, and that the node acts on it unless it has a later one."""
        own = part.tally.readings[self.node_id].digest
        reports: dict[int, str | None] = {}
        for member, reading in part.tally.readings.items():
            if reading.is_damaged:
                reports[member] = state_comparison.UNREADABLE
            elif reading.digest and own and reading.digest.method == own.method:
                reports[member] = reading.digest.value.decode()
        specified = state_comparison.result([set(VOTERS)], reports, self.node_id)
        require_equal(RESULT, f"the conclusion of {self} from {reports}", part.result, specified)

        last = self.raft.comparisons.last()
        alarms = self.raft.alarms
        later = [reading.part.round for reading in self.readings if reading.part.number > part.number]
        if own is None:
            later = [announced for announced in later if announced.is_full]  # the others may not see the damage
        if later:
            require(last and last.index >= part.round.index, RESULT, f"{self} reports an outdated comparison")
            return
        require_equal(
            RESULT, "(index, age) of the last comparison", last and (last.index, last.age_ms), (part.round.index, 0)
        )
        require(specified != "diverged" or DIVERGED in alarms, RESULT, f"{self} has diverged, but stays in service")
        if specified != "unconfirmed":
            require_equal(RESULT, f"whether {self} reports a dispute", DISPUTED in alarms, specified == "disputed")
