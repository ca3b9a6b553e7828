"""Compares what the nodes do with the commands of a custom state machine, while clients are at work.

Theory of operation
-------------------
A node keeps the digests of its last 4,096 commands at most (``impl.chat.rules.plugin``), which a run carries out in
seconds. So the digests are read again and again, from each node the new ones alone, and compared with those that the
other nodes gave before. A node that was away is compared when it is back.

The first entry of the log at which two nodes differ names the command that is not deterministic. Later entries may
differ only because the state already does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from impl.cli.doctor.cluster_comparison import Comparison, compare
from impl.client.operator import NodeApi
from impl.http.limits import PAGE_MAX_ITEMS

REMEMBERED = 16_384
"""Digests remembered of each node: those of 20 s at 800 commands per second, while a fault takes a node away for less
than 4 s. They take some megabytes."""


class Digests:
    """The digests that the nodes of a run have given."""

    def __init__(self, nodes: Iterable[int]) -> None:
        self.first = Comparison(0)
        """The first difference so far; its ``entry`` is 0 if there is none."""
        self._known: dict[int, dict[int, tuple[str, str]]] = {node: {} for node in nodes}

    async def read(self, node: int, api: NodeApi) -> None:
        """Add the digests that this node has not given yet. Raises ``OperatorError``."""
        is_last = False
        while not is_last:
            after = next(reversed(self._known[node]), 0)
            path = f"/v1/state-machine/digests?after={after}&limit={PAGE_MAX_ITEMS}"
            page = await api.ask("GET", path, None)
            self.add(node, {one["index"]: (one["digest"], one["command"]) for one in page["items"]})
            is_last = page["next"] is None

    def add(self, node: int, digests: Mapping[int, tuple[str, str]]) -> None:
        """Compare further digests of a node with those of the others. ``digests``: by entry, in ascending order, the
        digest and the command."""
        known = self._known[node]
        known.update(digests)
        self.note(
            compare({other: {i: given[i] for i in digests if i in given} for other, given in self._known.items()})
        )
        while len(known) > REMEMBERED:
            del known[next(iter(known))]

    def note(self, found: Comparison) -> None:
        """Keep the difference that was found, if none is known at an earlier entry."""
        if found.entry and (not self.first.entry or found.entry <= self.first.entry):
            self.first = found
