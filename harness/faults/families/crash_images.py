"""Declares the family ``crash-images``. It has no faults in the schedule; a check of the run does its work."""

from telegraft.harness.faults.family import FaultMissed, FaultPlan, NodeFamily, Target

NOT_SCHEDULED = "{name} covers the whole run, and has no place in a schedule; use --faults {name}"


class CrashImages(NodeFamily):
    name = "crash-images"
    requires = "images"
    kills = True

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return "crash images"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        raise FaultMissed(NOT_SCHEDULED.format(name=self.name))

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        """Do nothing."""
