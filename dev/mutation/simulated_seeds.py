"""Simulates the seeds on its command line in the given order, and prints a line of JSON for each.

Mutation testing runs this in a copy of the project. It ends at the first failure, or when standard input closes.
"""

import gc
import resource
import sys

import msgspec

from telegraft.harness.simulation.code_coverage import BlockId, instrument_imports
lazy from telegraft.harness.campaign.processes import NoResult
lazy from telegraft.harness.simulation.campaign.processes import DEFAULT_SANDBOX, run_in_child, warm_up
lazy from telegraft.harness.simulation.plans.draw import draw_plan

CPU_LIMIT_S = 120
"""For this process alone, in which a mutant may loop as it is imported. Each seed has a limit of its own."""


class SeedResult(msgspec.Struct, frozen=True):
    seed: int
    problem: str = ""
    digest: str = ""
    cpu_s: float = 0.0
    reached: frozenset[BlockId] = frozenset()


def main(budget_s: float, seeds: list[int]) -> None:
    """Run seeds until one fails or would exceed ``budget_s`` of CPU time. The first seed always counts."""
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_LIMIT_S, CPU_LIMIT_S))
    instrument_imports()
    warm_up()
    gc.freeze()

    for seed in seeds:
        outcome = run_in_child(DEFAULT_SANDBOX, draw_plan(seed))
        if isinstance(outcome, NoResult):
            _print(SeedResult(seed, f"no result for seed {seed}: {outcome.reason}"))
            return
        if failure := outcome.failure:
            _print(SeedResult(seed, f"seed {seed} failed ({failure.property}): {failure.detail}"))
            return

        budget_s -= outcome.cpu_s
        if budget_s < 0 and seed != seeds[0]:
            return
        _print(SeedResult(seed, digest=outcome.digest, cpu_s=outcome.cpu_s, reached=outcome.reached))


def _print(result: SeedResult) -> None:
    print(msgspec.json.encode(result).decode(), flush=True)


if __name__ == "__main__":
    main(float(sys.argv[1]), [int(seed) for seed in sys.argv[2:]])
