"""Random runs that end with links cut for good: a majority that is fully connected keeps one leader."""

from __future__ import annotations

from harness.simulation.campaigns.faults import Campaign

SETTLE_ELECTION_TIMEOUTS = 12
"""The time that the cluster has to come to rest, with links cut."""

STEADY_ELECTION_TIMEOUTS = 6
"""The time after that for which the same leader must serve, without a change of term."""


class PartialConnectivity(Campaign):
    """A short random past, and then links cut for good: some majority stays fully connected, everything else is up to
    chance, direction by direction, and members outside of it may be down. No healing: progress is demanded with the
    cuts in place, and the leader must not change any more."""

    kind = "partial"
    steps = 150

    def demand_progress(self) -> None:
        world, chance = self.world, self.chance
        world.heal()
        world.repair_disks()
        nodes = list(world.members)
        connected = chance.sample(nodes, len(nodes) // 2 + 1)
        mode = chance.choice(["one-way", "both", "isolate", "down"])
        for a in nodes:
            for b in nodes:
                if a == b or (a in connected and b in connected):
                    continue
                if mode in ("isolate", "down") or chance.random() < 0.5:
                    world.cut(a, b)
                    if mode == "both":
                        world.cut(b, a)
        for node, member in world.members.items():
            if mode == "down" and node not in connected:
                if member.up:
                    world.crash(node)
            elif not member.up:
                world.restart(node)
        world.settle()
        timeout = 2 * world.election_ticks
        world.demand_steady_leader(chance, SETTLE_ELECTION_TIMEOUTS * timeout, STEADY_ELECTION_TIMEOUTS * timeout)
