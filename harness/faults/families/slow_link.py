"""Delays the peer traffic of some nodes, so that replicas lag and heartbeats arrive near their deadline."""

from telegraft.harness.faults.family import FaultPlan, NodeFamily, Target, Track, format_nodes, require_traffic

DELAYS_MS = (200, 40, 800)
"""Intercontinental, continental, and about an election timeout. The plan selects one."""


class SlowLink(NodeFamily):
    name = "slow-link"
    min_nodes = 2
    is_between_nodes = True
    track = Track("slow links", window_s=6.0, fault_s=(2.0, 4.0))  # several times the longest delay
    kinds = ("one", "minority", "all")
    leader_share = 0.6

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"the links of {format_nodes(hit, target)} to other nodes are delayed by {plan.select(DELAYS_MS)} ms"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        require_traffic(target)
        target.cluster.links.delay(hit, plan.select(DELAYS_MS) / 1000, target.ports)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        target.cluster.links.delay(hit, 0.0)
