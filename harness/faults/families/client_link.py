"""Disrupts links between clients and nodes, so that clients retry operations that may have been applied.

*lose-replies* forwards requests, drops the responses and then resets the connections. *lose-replies-close* closes them
cleanly instead, as a pooler does when it restarts; some drivers repeat a write only then. *silence* blocks both
directions. *reset* repeatedly resets all connections. None of them takes a node out of the quorum.

The clients of a tier are the nodes of the other tiers, or only the plan's ``callers``. A call to a database takes many
round trips, and the reply whose loss matters is often the last, such as that to COMMIT. If all replies stopped at once,
each call would end at its first. So between tiers, each connection first gets a few more replies.
"""

import random
from collections import defaultdict
from collections.abc import Hashable

import trio

from telegraft.harness.cluster.network.proxy import BOTH, Direction, Exemption, Link
from telegraft.harness.faults.family import (
    Draw,
    FaultMissed,
    FaultPlan,
    LinkFamily,
    Target,
    Track,
    format_nodes,
    require_traffic,
)

LOSE_REPLIES = "lose-replies"
LOSE_REPLIES_CLOSE = "lose-replies-close"

ENDINGS = {LOSE_REPLIES: "a reset", LOSE_REPLIES_CLOSE: "a clean close"}
"""The kinds that drop replies, and how their connections end."""

KINDS = (LOSE_REPLIES, "silence", "reset")
"""Those that are drawn for the workload's clients. A clean close would test only their driver, and not the system."""

RESETS = 3
"""Resets per *reset* fault: enough to hit in-flight requests at 25 operations per second per client."""

RESET_INTERVAL_S = 0.07

MAX_PASSING_REPLIES = 11
"""Enough to log in to a database and to run a short transaction."""

ONSET_SHARE = 0.5
"""After this part of a fault no reply passes, so that it also affects a link with little traffic."""


class ClientLink(LinkFamily):
    name = "client-link"
    by_default = True
    variants = (*KINDS, LOSE_REPLIES_CLOSE)
    # Shorter than a client's timeout: most retries succeed, and only some outcomes stay unknown.
    track = Track("clients", window_s=6.0, fault_s=(0.2, 1.2))

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind = rng.choice(KINDS)
        count = rng.randint(1, nodes)
        return Draw(kind, "leader", count, reset=kind == LOSE_REPLIES or rng.random() < 0.5)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        who = format_nodes(hit, target)
        fate = f"dropped, ending in {ENDINGS[plan.kind]}" if plan.reset and plan.kind in ENDINGS else "held back"
        if isinstance(plan.callers, str):
            return f"responses from one tier to another are {fate}"
        clients = format_nodes(plan.callers, target) if plan.callers else "clients"
        return {
            **dict.fromkeys(ENDINGS, f"responses from {who} to {clients} are {fate}"),
            "silence": f"traffic between {clients} and {who} is blocked",
            "reset": f"client connections to {who} are reset",
        }[plan.kind]

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        links = target.cluster.links
        from_tiers = _links_from_tiers(plan, hit, target)
        with_clients = () if plan.callers else hit
        require_traffic(target, clients=True)
        if plan.kind == "reset":
            for _ in range(RESETS):
                links.reset_clients(with_clients, target.ports)
                for link in from_tiers:
                    link.reset_connections()
                await trio.sleep(RESET_INTERVAL_S)
            return

        directions = (Direction.BACKWARD,) if plan.kind in ENDINGS else BOTH
        links.cut_clients(self.holder(plan), with_clients, directions, target.ports)
        for link in from_tiers:
            link.close(self.holder(plan), directions)

        # If the workload's clients get no replies either, they send too little to use up the replies that pass.
        stops_workload = any(node not in target.topology.names for node in with_clients)
        if plan.kind in ENDINGS and not stops_workload:
            await self._begin_gradually(plan, from_tiers)

    async def _begin_gradually(self, plan: FaultPlan, links: list[Link]) -> None:
        valves = [link.valves[Direction.BACKWARD] for link in links]
        exemption = first_replies(plan.rng())
        for valve in valves:
            valve.exemptions[self.holder(plan)] = exemption
        try:
            await trio.sleep(ONSET_SHARE * plan.duration_ms / 1000)
        finally:
            for valve in valves:
                del valve.exemptions[self.holder(plan)]

    async def confirm(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        if plan.kind != "reset":  # which blocks nothing
            await super().confirm(plan, hit, target)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        target.cluster.links.heal(self.holder(plan), reset=plan.reset, cleanly=plan.kind == LOSE_REPLIES_CLOSE)


def _links_from_tiers(plan: FaultPlan, hit: tuple[int, ...], target: Target) -> list[Link]:
    """Return the links on which the plan's callers, or else all other tiers, reach these nodes."""
    if isinstance(plan.callers, str):
        raise FaultMissed("no tier has answered another")
    tier_of = target.topology.tier_of
    callers = plan.callers or target.cluster.nodes
    between = target.cluster.links.between_nodes(target.ports)
    return [link for (i, j), link in between if i in callers and j in hit and tier_of(i) != tier_of(j)]


def first_replies(rng: random.Random) -> Exemption:
    """Return the exemption of each connection's handshake, and of a random number of its replies."""
    remaining: defaultdict[Hashable, int] = defaultdict(lambda: rng.randint(0, MAX_PASSING_REPLIES))

    def passes(connection: Hashable, has_data: bool) -> bool:
        if has_data:
            remaining[connection] -= 1
        return remaining[connection] >= 0

    return passes
