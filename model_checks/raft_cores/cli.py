"""The command line of ``__main__`` and ``lockstep``: replays one seed of a campaign step by step, or runs many seeds.

Exit codes: 0 valid, 1 an invariant is violated, 2 usage error, 3 the run crashed.
"""

import argparse
import json
import sys
import traceback
from collections import Counter
from collections.abc import Mapping
from itertools import product

from linearizability.verdict import EXIT_CODES
from telegraft.impl.raft.core import Core
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign
from telegraft.model_checks.raft_cores.invariants import Violation


def main(campaigns: Mapping[str, type[Campaign]], core_class: type[Core] = Core) -> None:
    """Run the simulations that the command line selects from ``campaigns``, and exit with the verdict's code."""
    parser = argparse.ArgumentParser(
        description="Replay one seed of a campaign and print every action and state, or run many seeds."
    )
    parser.add_argument("seed", type=int)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--kind", choices=[*campaigns, "all"], default="faults")
    parser.add_argument("--runs", type=int, default=1, help="the number of seeds, starting at SEED")
    parser.add_argument("--json", action="store_true", help="print the verdict as one JSON object")
    options = parser.parse_args()
    if options.runs < 1:
        parser.error("--runs must be at least 1")

    chosen = list(campaigns.values()) if options.kind == "all" else [campaigns[options.kind]]
    verbose = options.runs == 1 and options.kind != "all" and not options.json
    record = run_all(chosen, range(options.seed, options.seed + options.runs), options.nodes, verbose, core_class)
    print(json.dumps(record) if options.json else record["reason"])
    sys.exit(EXIT_CODES[record["verdict"]])


def run_all(
    campaigns: list[type[Campaign]], seeds: range, nodes: int, verbose: bool, core_class: type[Core] = Core
) -> dict[str, str]:
    """Run each kind of simulation with each seed, stopping at the first failure. Return the verdict and its reason."""
    reached: Counter[str] = Counter()
    for campaign, seed in product(campaigns, seeds):
        try:
            reached.update(campaign(seed, nodes, core_class, verbose).run().reached)
        except Exception as error:
            command = f"python -m {campaign.module} {seed} --nodes {nodes} --kind {campaign.kind}"
            if isinstance(error, Violation):
                print(*error.__notes__, sep="\n", file=sys.stderr)
                return {"verdict": "invalid", "reason": str(error), "failed_command": command}
            traceback.print_exc()
            return {"verdict": "unknown", "reason": f"the run crashed: {error!r}", "failed_command": command}
    return {"verdict": "valid", "reason": f"all invariants hold; reached: {dict(sorted(reached.items()))}"}
