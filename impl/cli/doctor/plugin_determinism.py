"""``telegraft doctor --cluster``: checks that a state-machine plug-in behaves the same on all nodes.

Each node keeps digests of the changes and replies of recent commands. The first entry whose digests differ identifies
the nondeterministic command; later differences may only be consequences.
"""

import json
from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.runtime.output import print_error, print_result

ADVICE = (
    "The program is not deterministic: see `telegraft manual embedding/plugins` for alternatives to clocks and random "
    "numbers. Fix it, and restore the cluster from a backup of one node"
)


class Comparison(NamedTuple):
    """The result of comparing the nodes' plug-in digests: the first log entry at which they differ, if any."""

    compared: int  # entries known to at least two nodes
    entry: int = 0  # index of the first differing entry, or 0
    command: str = ""
    nodes: tuple[tuple[int, ...], ...] = ()  # node ids, grouped by digest


def compare(digests: Mapping[int, Mapping[int, tuple[str, str]]]) -> Comparison:
    """Find the first log entry for which the nodes' state-machine plug-ins produced different results. ``digests`` maps
    node id -> log index -> (hash of the result, command)."""
    counts = Counter(index for known in digests.values() for index in known)
    shared = sorted(index for index, count in counts.items() if count > 1)
    for index in shared:
        found = {node: known[index] for node, known in digests.items() if index in known}
        groups: dict[str, list[int]] = {}
        for node, (digest, _) in sorted(found.items()):
            groups.setdefault(digest, []).append(node)
        if len(groups) > 1:
            return Comparison(len(shared), index, next(iter(found.values()))[1], tuple(map(tuple, groups.values())))
    return Comparison(len(shared))


async def ask(api: NodeApi) -> Comparison:
    """Fetch each node's hashes of its recent plug-in results, and return where they first differ. Unresponsive nodes
    are skipped with a message. Raises ``OperatorError``."""
    digests = {}
    for member in (await api.cluster())["members"]:
        try:
            found = await api.at(member["url"]).request("GET", "/v1/state-machine/digests", None)
        except OperatorError as error:
            print_error(f"node {member['node_id']} is skipped: {error}")
        else:
            digests[member["node_id"]] = {one["index"]: (one["digest"], one["command"]) for one in found["items"]}
    return compare(digests)


def print_comparison(found: Comparison, *, as_json: bool) -> int:
    """Print the result and return the exit status: 0 if nodes agree, 1 if they differ, 2 if nothing was compared."""
    if found.entry:
        status = 1
        text = f"{difference(found)}\n{ADVICE}."
    elif found.compared:
        status = 0
        text = f"All nodes agree on the recent commands ({found.compared:,} compared)."
    else:
        status = 2
        text = "Nothing to compare: no two nodes have a digest of the same state-machine command."
    return print_result(json.dumps(found._asdict()) if as_json else text, status)


def difference(found: Comparison) -> str:
    """Describe which nodes differ at which log entry and command, or return an empty string if all agree."""
    sides = " and ".join(f"node{'s' * (len(nodes) > 1)} {', '.join(map(str, nodes))}" for nodes in found.nodes)
    sides += " and its earlier run" * (len(found.nodes) == 1)
    return f"At log entry {found.entry} {sides} differ. The command: {found.command}" if found.entry else ""
