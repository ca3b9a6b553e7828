"""``telegraft doctor --cluster``: checks that a state-machine plug-in behaves the same on all nodes.

Each node keeps digests of the changes and replies of recent commands. The first entry whose digests differ identifies
the nondeterministic command; later differences may only be consequences.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from impl.client.operator import NodeApi, OperatorError
from impl.runtime.output import ERROR, print_result

ADVICE = (
    "The program is not deterministic: see docs/your_own_state_machine.md for alternatives to clocks and random "
    "numbers. Fix it, and restore the cluster from a backup of one node"
)


class Comparison(NamedTuple):
    """The result of a comparison."""

    compared: int  # entries known to at least two nodes
    entry: int = 0  # index of the first differing entry, or 0
    command: str = ""
    nodes: tuple[tuple[int, ...], ...] = ()  # node ids, grouped by digest


def compare(digests: Mapping[int, Mapping[int, tuple[str, str]]]) -> Comparison:
    """Find the first differing entry in a mapping of node -> log index -> (digest, command)."""
    entries: dict[int, dict[int, tuple[str, str]]] = {}
    for node, known in digests.items():
        for index, one in known.items():
            entries.setdefault(index, {})[node] = one
    shared = {index: found for index, found in sorted(entries.items()) if len(found) > 1}
    for index, found in shared.items():
        groups: dict[str, list[int]] = {}
        for node, (digest, _) in sorted(found.items()):
            groups.setdefault(digest, []).append(node)
        if len(groups) > 1:
            return Comparison(len(shared), index, next(iter(found.values()))[1], tuple(map(tuple, groups.values())))
    return Comparison(len(shared))


async def ask(api: NodeApi) -> Comparison:
    """Fetch and compare the nodes' digests, reporting nodes that fail to respond. Raises ``OperatorError``."""
    digests = {}
    for member in (await api.cluster())["members"]:
        try:
            found = await api.at(member["url"]).request("GET", "/v1/state-machine/digests", None)
        except OperatorError as error:
            ERROR.write_line(f"telegraft: node {member['node_id']} is skipped: {error}")
        else:
            digests[member["node_id"]] = {one["index"]: (one["digest"], one["command"]) for one in found["items"]}
    return compare(digests)


def print_comparison(found: Comparison, *, as_json: bool) -> int:
    """Print the result and return the exit status: 0 if nodes agree, 1 if they differ, 2 if nothing was compared."""
    status = 1 if found.entry else 0 if found.compared else 2
    if as_json:
        return print_result(json.dumps(found._asdict()), status)
    if not found.compared:
        return print_result("Nothing to compare: no two nodes have a digest of the same state-machine command.", 2)
    if not found.entry:
        return print_result(f"All nodes agree on the recent commands ({found.compared:,} compared).")
    return print_result(f"{difference(found)}\n{ADVICE}.", status)


def difference(found: Comparison) -> str:
    """Describe the difference, or return an empty string."""
    sides = " and ".join(f"node{'s' * (len(nodes) > 1)} {', '.join(map(str, nodes))}" for nodes in found.nodes)
    return f"At log entry {found.entry} {sides} differ. The command: {found.command}" if found.entry else ""
