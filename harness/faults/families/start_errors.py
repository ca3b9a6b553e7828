"""Declares the family ``start-errors``. Like ``crash-images``, it is left to a check of the run."""

from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.family import FaultPlan, Target


class StartErrors(CrashImages):
    name = "start-errors"
    kills = False  # so it gives --lose-unsynced nothing to do

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return "errors during a start"
