"""A world of cores (``model_checks/raft_cores/world.py``) of which each writes down its steps, as a node does."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.raft.messages import Base, HardState, NodeId
from telegraft.impl.raft.step_record import TraceEncoder
from telegraft.model_checks.conformance.traces.validation import Result, validate
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign
from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.lockstep import watched
from telegraft.model_checks.raft_cores.member import Member
from telegraft.model_checks.raft_cores.world import World


@dataclass(slots=True)
class RecordedWorld(World):
    lines: dict[NodeId, list[bytes]] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self.core_class = watched(self.core_class)
        World.__post_init__(self)

    def _record(self, member: Member) -> None:
        """A life begins."""
        lines = self.lines.setdefault(member.node_id, [])
        core = member.core
        encoder = TraceEncoder(member.node_id, f"{member.node_id}-{member.incarnation}-{member.run_id}")
        entries = member.disk_entries[member.disk_base.index :]
        hard_state = member.disk_hard_state or HardState()
        lines.append(encoder.start(core, "world", hard_state.term, hard_state.voted_for, member.disk_base, entries))

        def watcher(core: Core, event: Event, effects: Effects) -> None:
            lines.append(encoder.step(core, event, effects))

        core.watcher = watcher  # type: ignore[attr-defined]

    def _add(self, node_id: NodeId, incarnation: int, base: Base) -> Member:
        member = World._add(self, node_id, incarnation, base)
        self._record(member)
        return member

    def restart(self, node_id: NodeId) -> None:
        World.restart(self, node_id)
        self._record(self.members[node_id])

    def write(self, folder: Path) -> list[Path]:
        """The trace of each node as a file."""
        paths = []
        for node_id, lines in self.lines.items():
            path = folder / f"node-{node_id}.jsonl"
            path.write_bytes(b"".join(lines))
            paths.append(path)
        return paths


@contextmanager
def recorded_campaigns() -> Iterator[None]:
    """Campaigns have worlds that write down what happens."""
    with patch.object(Campaign, "world_class", RecordedWorld):
        yield


def recorded(kind: str, seed: int, nodes: int, core_class: type[Core] = Core) -> tuple[RecordedWorld, Violation | None]:
    """The world of a campaign, run to its end or to the first thing that the world itself finds wrong."""
    with recorded_campaigns():
        run = CAMPAIGNS[kind](seed, nodes, core_class)
    world = run.world
    assert isinstance(world, RecordedWorld)
    try:
        run.run()
    except Violation as violation:
        return world, violation
    except AssertionError as violation:  # the core's own
        return world, Violation("assertion", str(violation))
    return world, None


MUCH_OF_RAFT = {
    *("Timeout", "Receive", "ClientRequest", "AppendEntries", "Fsync", "Restart", "Compact", "Install"),
    *("ReadRequest", "BeginRound", "Disregard"),
}
"""Actions of the specification."""


@cache
def eventful() -> tuple[RecordedWorld, Result]:
    """A run with crashes, elections, entries committed, snapshots taken and installed, and what its trace shows."""

    def look(seed: int) -> tuple[RecordedWorld, Result] | None:
        world, violation = recorded("faults", seed, 3)
        assert violation is None
        if not world.reached["snapshot received"] or not recovers_commands(world):
            return None
        with TemporaryDirectory() as folder:
            result = validate(world.write(Path(folder)))
        assert result.verdict == "valid", result.why
        return (world, result) if result.actions.keys() >= MUCH_OF_RAFT and result.committed > 5 else None

    return first_found(seeds_from(16, 150), look)  # few runs have everything


def recovers_commands(world: RecordedWorld) -> bool:
    """Whether a node has started with commands in its log."""
    starts = [json.loads(line) for lines in world.lines.values() for line in lines if b'"record":"start"' in line]
    return any(isinstance(entry[-1], str) and entry[-1] for start in starts for entry in start.get("entries", ()))
