"""Lets an adapter declare faults of its own, such as a membership change or a compaction, and runs them as families."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from typing import Any

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.faults.family import FaultMissed, FaultPlan, NodeFamily, Target, Track, format_nodes

NAME = re.compile("[a-z][a-z0-9-]*")

TRACK = Track("adapter", window_s=6.0, fault_s=(1.0, 3.0))
"""Shared by all of an adapter's faults that leave the quorum alone, so that they never overlap each other."""


@dataclass(frozen=True)
class AdapterFault:
    """A fault that an adapter lists in ``System.faults``.

    ``start``, ``heal``, ``recovered``, ``run`` and ``while_down`` name methods of the adapter, blocking or async, that
    take the ``Site`` of the affected node. Each has ``System.patience_s`` to finish.

    With ``run`` or ``while_down`` instead of ``start``, the fault is an [action](docs/faults/actions.md). Of the other
    fields, it then takes only ``by_default``.
    """

    name: str
    """The name in ``--faults``: lower-case letters, digits and dashes."""
    start: str = ""
    """Injects the fault. If it raises or returns False, the fault counts as missed."""
    heal: str = ""
    """Undoes the fault. It is called even if ``start`` failed. If it raises, the verdict cannot be ``valid``."""
    recovered: str = ""
    """Polled after healing, even after errors, until it returns true."""
    removes_node: bool = False
    """Whether the fault takes the node out of the quorum. It then never overlaps another fault that does."""
    restarts_node: bool = False
    """Whether the node may exit during ``start``, is killed after it, and is restarted after ``heal``. Implies
    ``removes_node``."""
    by_default: bool = False
    """Whether ``--faults all`` includes the fault."""
    retries: bool = False
    """Whether ``start`` is polled like ``recovered``, so that it outlasts a kill or a partition of its node."""
    run: str = ""
    """An administrator's step while the node is up. It has failed if it raises or returns False."""
    while_down: str = ""
    """Such a step between a stop and a start of the node. It may destroy the node's data."""


def check_declaration(fault: AdapterFault, adapter: type) -> None:
    """Raise ``ValueError`` unless the fields suit each other, and the adapter has the methods that they name."""
    if fault.run or fault.while_down:
        if fault != AdapterFault(fault.name, run=fault.run, while_down=fault.while_down, by_default=fault.by_default):
            raise ValueError(f"the action {fault.name} takes only `run`, `while_down` and `by_default`")
    elif not fault.start:
        raise ValueError(f"the fault {fault.name} needs a `start`, a `run` or a `while_down`")
    for method in filter(None, (fault.start, fault.heal, fault.recovered, fault.run, fault.while_down)):
        if not callable(getattr(adapter, str(method), None)):
            raise ValueError(f"the fault {fault.name} must name, in a string, a method of the adapter, not {method!r}")


class AdapterFamily(NodeFamily):
    """The family of one ``AdapterFault``, which calls the adapter for one affected node after the other."""

    kinds = ("one",)

    def __init__(self, declared: AdapterFault) -> None:
        self._declared = declared
        self.name = declared.name
        self.exclusive = declared.removes_node or declared.restarts_node
        self.kills = declared.restarts_node
        self.track = None if self.exclusive else TRACK

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"{self.name} on {format_nodes(hit, target)}"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        declared = self._declared
        for number in hit:
            async with killed_afterwards(target.cluster.nodes[number]) if declared.restarts_node else nullcontext():
                if await target.call_adapter(declared.start, number, declared.retries) is False:
                    raise FaultMissed(f"`{declared.start}` of the adapter returned False")

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        declared = self._declared
        for number in hit:
            try:
                if declared.heal:
                    await target.call_adapter(declared.heal, number, False)
                if declared.restarts_node:
                    await target.cluster.start([number])
                if declared.recovered:
                    await target.call_adapter(declared.recovered, number, True)
            except FaultMissed as error:
                raise NodeFailed(f"{self.name} on node {number} could not be healed: {error}") from error


@asynccontextmanager
async def killed_afterwards(node: Any) -> AsyncIterator[None]:
    """Let the node exit during the ``with`` block, and kill it at the end."""
    could_exit = node.may_exit
    node.may_exit = True
    try:
        yield
    finally:
        with trio.CancelScope(shield=True):
            await node.kill()
        node.may_exit = could_exit
        node.crashed = ""
