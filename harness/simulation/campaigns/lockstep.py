"""Runs the random campaigns of the Raft core with the specification in lockstep.

The seeds and fault profiles are those of ``harness.simulation.campaigns``, in a ``LockstepWorld``. Disks are never
wiped: to the specification, a node that lost its state is a different server. The plain campaigns cover that case.

A failing run prints the command that replays its seed, with every action and the resulting states::

    .venv/bin/python -m harness.simulation.campaigns.lockstep SEED --nodes 5 --kind membership
"""

from __future__ import annotations

from harness.simulation.campaigns import CAMPAIGNS, Campaign
from harness.simulation.campaigns.command import main
from harness.simulation.lockstep_world import LockstepWorld


def in_lockstep(campaign: type[Campaign]) -> type[Campaign]:
    """The campaign in a world with the specification beside it."""

    class InLockstep(campaign):  # type: ignore[valid-type, misc]
        world_class = LockstepWorld
        module = "harness.simulation.campaigns.lockstep"

        def _wipe(self) -> None:
            """No disk is lost."""

    return InLockstep


LOCKSTEP_CAMPAIGNS = {kind: in_lockstep(campaign) for kind, campaign in CAMPAIGNS.items()}

if __name__ == "__main__":
    main(LOCKSTEP_CAMPAIGNS)
