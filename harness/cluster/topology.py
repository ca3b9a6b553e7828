"""Numbers and names the nodes of a system whose tiers run different programs.

The nodes that clients reach come first, and form the tier ``FRONT``. With two of them, a database and two workers, the
nodes 1 to 5 are called node 1, node 2, db, worker1 and worker2.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import count, islice

FRONT = "node"

ALL_TIERS = ""
"""In place of a tier's name: every node. A system without tiers needs no other."""


@dataclass(frozen=True)
class Topology:
    front_nodes: int
    tiers: Mapping[str, int] = field(default_factory=dict)  # the size of each tier behind the front

    @cached_property
    def members(self) -> dict[str, tuple[int, ...]]:
        """The nodes of each tier, including the front."""
        numbers = count(1)
        return {tier: tuple(islice(numbers, size)) for tier, size in {FRONT: self.front_nodes, **self.tiers}.items()}

    @cached_property
    def names(self) -> dict[int, str]:
        """The host name of each node behind the front."""
        names = (name for tier, size in self.tiers.items() for name in host_names(tier, size))
        return dict(enumerate(names, self.front_nodes + 1))

    @property
    def size(self) -> int:
        return self.front_nodes + sum(self.tiers.values())

    def nodes_of(self, tier: str) -> tuple[int, ...]:
        """Return the nodes of a tier or of ``ALL_TIERS``. An unknown tier has none."""
        return tuple(range(1, self.size + 1)) if tier == ALL_TIERS else self.members.get(tier, ())

    def tier_of(self, node: int) -> str:
        return next((tier for tier in self.tiers if node in self.members[tier]), FRONT)

    def host_name(self, node: int) -> str:
        return self.names.get(node, f"{FRONT}{node}")


NO_TIERS = Topology(0)
"""For code that only asks for a node's tier or name."""


def host_names(tier: str, size: int) -> list[str]:
    return [tier] if size == 1 else [f"{tier}{position}" for position in range(1, size + 1)]


def short_name(node: int, names: Mapping[int, str]) -> str:
    """Return ``2`` or ``db``, as in a table and in the names of a node's files. ``names`` is ``Topology.names``."""
    return names.get(node, str(node))


def node_label(node: int, names: Mapping[int, str]) -> str:
    """Return ``node 2`` or ``db``, as in a sentence."""
    return names.get(node, f"node {node}")


def list_nodes(nodes: Sequence[int], names: Mapping[int, str], leader: int | None = None) -> str:
    """Return ``node 2 (leader)``, ``nodes 1 and 3``, or ``node 1 and db``."""
    are_numbers = len(nodes) > 1 and names.keys().isdisjoint(nodes)
    name_of = short_name if are_numbers else node_label
    *others, last = (name_of(node, names) + (" (leader)" if node == leader else "") for node in nodes)
    listed = f"{', '.join(others)} and {last}" if others else last
    return f"nodes {listed}" if are_numbers else listed
