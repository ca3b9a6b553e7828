"""Pauses nodes with SIGSTOP and resumes them with SIGCONT. Their sockets stay open, and their state becomes stale.

This exposes bugs in clock-based leases: a leader that was paused for seconds still acts as the leader.
"""

from telegraft.harness.faults.family import FaultPlan, NodeFamily, Target, format_nodes


class Pause(NodeFamily):
    name = "pause"
    pauses = True
    by_default = True
    kinds = ("one", "minority", "majority", "some")
    leader_share = 0.6  # a paused follower disturbs little

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"SIGSTOP of {format_nodes(hit, target)}"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].pause()

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].resume()
