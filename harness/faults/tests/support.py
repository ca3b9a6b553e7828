"""A cluster without processes, and the fault plans and parameters that tests apply to it."""

import io
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio
import trio.testing

from telegraft.harness.chat.cluster import Cluster, Node
from telegraft.harness.cluster.disk_control import HEALTHY_DISK, DiskControl
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.links import Links, dedicated_routes
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.faults.family import FaultPlan, Target
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.systems.params import SystemParams, system_fields
from telegraft.harness.systems.tests.scripted_system import SMALL, params_for
from telegraft.harness.systems.tests.small_system import SmallStore
from telegraft.harness.workloads.recorder import Recorder

NOWHERE = ("127.0.0.1", 1)


class FakeNode(Node):
    """A node without a process: only its state."""

    comes_back = True
    start_s = 0.1

    async def start(self) -> None:
        await trio.sleep(self.start_s)
        if not self.comes_back:
            raise NodeFailed(f"node {self.node_id} does not come back")
        self.state = "up"

    async def crash(self, cuts_power) -> None:
        self.state = "down"

    def pause(self) -> None:
        if self.state == "up":
            self.state = "paused"

    def resume(self) -> None:
        if self.state == "paused":
            self.state = "up"


class FakeDisk(DiskControl):
    """A disk whose control file nobody reads."""

    def _write(self) -> None: ...


def target(nodes: int = 3, leader: int | None = 2) -> Target:
    ids = range(1, nodes + 1)
    made: dict[int, Node] = {n: FakeNode(n, NOWHERE, NOWHERE, Path("x"), Path("x"), Path("x"), []) for n in ids}
    for node in made.values():
        node.state, node.disk = "up", FakeDisk(Path("x"))
    return Target(
        Cluster(made, Links(dedicated_routes(dict.fromkeys(ids, NOWHERE), dict.fromkeys(ids, NOWHERE)))), lambda: leader
    )


def plan(family: str, kind: str, **changes: Any) -> FaultPlan:
    values: dict[str, Any] = {
        "index": 0,
        "start_ms": 1000,
        "duration_ms": 2000,
        "aim": "leader",
        "count": 1,
        "order": (3, 1, 2),
        "reset": False,
    }
    return FaultPlan(family=family, kind=kind, **(values | changes))


def state(here: Target) -> tuple[list[str], set[str]]:
    """States of the nodes, and the closed valves as ``link/direction`` and broken disks as ``node N: what``."""
    shut = {
        f"{link.name}/{direction.value}"
        for link in here.cluster.links.routes.values()
        for direction, valve in link.valves.items()
        if not valve.is_open
    }
    for node in here.cluster.nodes.values():
        if node.disk.state != HEALTHY_DISK:
            shut.add(f"node {node.node_id}: {node.disk.state}")
    return [node.state for node in here.cluster.nodes.values()], shut


def params(**changes):
    return params_for(SMALL).model_copy(update=changes)


async def observed(fault, here, look):
    """What ``look`` sees each tenth of a second, from before a fault until after it."""
    seen = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Nemesis(Schedule(1, 4, (fault,)), here, Recorder(io.BytesIO(), lanes=1)).run)
        for _ in range(45):
            seen.append(look())
            await trio.sleep(0.1)
    return [one for place, one in enumerate(seen) if not place or one != seen[place - 1]]


def cut_pairs(here):
    links = dict(here.cluster.links.between_nodes())
    return {pair for pair, link in links.items() if not link.valves[Direction.FORWARD].is_open}


def system(**changes):
    values = {"seed": 1, "adapter": "store", "model": "kv", "operations": (), "fault_s": (2.5, 4.5)}
    return SystemParams(**values | changes)


def with_adapter_faults(methods, declared, named, **changes):
    """Return the parameters of ``system``, with the faults that an adapter with these methods adds to them."""
    params = system(**changes)
    adapter = type("Adapter", (methods, SmallStore), {"faults": tuple(declared)})
    given = {"seed": 1, "faults": params.faults, "named_faults": params.named_faults}
    with (
        patch("telegraft.harness.systems.params.load", return_value=adapter),
        patch("telegraft.harness.systems.params._fields_of_seed", return_value={}),
    ):
        fields = system_fields("store", "", [], given, named)
    return params.model_copy(update={name: fields[name] for name in ("adapter_faults", "faults", "named_faults")})


SCHEDULED = tuple(name for name, family in FAMILIES.items() if family.requires not in ("images", "load"))
