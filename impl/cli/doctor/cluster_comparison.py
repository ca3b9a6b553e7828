"""``telegraft doctor --cluster``: checks that all nodes do the same with the commands of a custom state machine.

Each node keeps a digest of what the last commands changed and replied. Here they are compared entry by entry. The first
entry at which two nodes differ names the command that is not deterministic. Later entries may differ only because the
state already does.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from impl.client.operator import NodeApi, OperatorError
from impl.runtime.output import ERROR, answer

WHAT_TO_DO = (
    "The program is not deterministic: docs/your_own_state_machine.md tells what to use in place of clocks and random "
    "numbers. Mend it, and restore the group from a backup of one node"
)


class Comparison(NamedTuple):
    """The result of a comparison."""

    compared: int  # entries that at least two nodes know
    entry: int = 0  # the index of the first at which nodes differ; 0: there is none
    command: str = ""
    nodes: tuple[tuple[int, ...], ...] = ()  # in groups that did the same


def compare(digests: Mapping[int, Mapping[int, tuple[str, str]]]) -> Comparison:
    """``digests``: by node and entry, the digest and the command."""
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
    """Compare the nodes of a group, and report those that cannot be asked. Raises ``OperatorError``."""
    digests = {}
    for member in (await api.group())["members"]:
        try:
            found = await api.at(member["url"]).ask("GET", "/v1/state-machine/digests", None)
        except OperatorError as error:
            ERROR.say(f"telegraft: node {member['node_id']} is left out: {error}")
        else:
            digests[member["node_id"]] = {one["index"]: (one["digest"], one["command"]) for one in found["items"]}
    return compare(digests)


def tell(found: Comparison, *, as_json: bool) -> int:
    """Print the result. Returns the exit status: 0 no difference, 1 nodes differ, 2 there was nothing to compare."""
    status = 1 if found.entry else 0 if found.compared else 2
    if as_json:
        return answer(json.dumps(found._asdict()), status)
    if not found.compared:
        return answer("No two nodes know the same command of a custom state machine: there is nothing to compare.", 2)
    if not found.entry:
        return answer(f"All nodes did the same with the last commands ({found.compared:,} compared).")
    return answer(f"{difference(found)}\n{WHAT_TO_DO}.", status)


def difference(found: Comparison) -> str:
    """The difference in words; empty if there is none."""
    sides = " and ".join(f"node{'s' * (len(nodes) > 1)} {', '.join(map(str, nodes))}" for nodes in found.nodes)
    return f"At log entry {found.entry} {sides} differ. The command: {found.command}" if found.entry else ""
