"""Steps the wall clocks of some nodes, and steps them back on healing.

This exposes leases, locks and TTLs that depend on wall time, and last-write-wins conflict resolution.

A wait or a timer with a deadline on the wall clock follows the stepped clock. That includes condition variables, locks,
semaphores, message queues, ``clock_nanosleep``, ``timerfd``, and futexes through ``syscall``. In a statically linked Go
program, C code that waits until a time of day is early or late by the step.
"""

from telegraft.harness.faults.family import FaultPlan, NodeFamily, Target, Track, format_nodes

STEPS_S = (60, -60, 2, -2, 3600, -3600)
"""Longer than most leases, shorter than most, and a wrong time zone. The plan selects one."""


class ClockStep(NodeFamily):
    name = "clock-step"
    requires = "clock"
    track = Track("clocks", window_s=6.0, fault_s=(1.0, 4.0))  # long enough for leases to expire early
    kinds = ("one", "minority", "some", "all")
    leader_share = 0.6

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        step_s = plan.select(STEPS_S)
        clocks, jump = ("the clock", "jumps") if len(hit) == 1 else ("the clocks", "jump")
        return f"{clocks} of {format_nodes(hit, target)} {jump} {abs(step_s)} s {'ahead' if step_s > 0 else 'back'}"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].clock.step(plan.select(STEPS_S))

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].clock.step(-plan.select(STEPS_S))
