"""A plan gives the same outcome in any process. Run this module with seeds to print a line for each."""

import os
import subprocess
import sys
from contextlib import ExitStack
from hashlib import blake2b

import msgspec
import pytest

from harness.simulation.cluster.draw import draw_plan
from harness.simulation.cluster.run import run_plan

pytestmark = pytest.mark.long

SEEDS_PER_TEST = 5


def summary(seed):
    """Return the seed, its digest, and a hash of the rest of its outcome. Every fifth seed uses TLS."""
    plan = draw_plan(seed)
    outcome = run_plan(msgspec.structs.replace(plan, tls=plan.tls or seed % 5 == 4))
    assert outcome.operations, outcome.failure  # a run that ends at once would repeat trivially
    rest = blake2b(msgspec.json.encode(msgspec.structs.replace(outcome, cpu_s=0.0)), digest_size=8).hexdigest()
    return f"{seed} {outcome.digest} {rest} {outcome.failure and outcome.failure.property}"


@pytest.mark.parametrize("first", [0, 5, *(pytest.param(first, marks=pytest.mark.slow) for first in (10, 15))])
def test_an_outcome_depends_on_neither_the_hash_seed_nor_earlier_runs(first):
    seeds = [str(seed) for seed in range(first, first + SEEDS_PER_TEST)]
    with ExitStack() as stack:
        children = [
            stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-P", "-m", __name__, *order],
                    env=os.environ | {"PYTHONHASHSEED": hash_seed},
                    stdout=subprocess.PIPE,
                    text=True,
                )
            )
            for hash_seed, order in (("1", seeds), ("2", [*seeds[::-1], seeds[-1]]))
        ]
        forward, (*backward, repeated) = [child.communicate()[0].splitlines() for child in children]
    assert len(forward) == len(seeds)
    assert forward == backward[::-1]
    assert repeated == backward[0]


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        print(summary(int(argument)))
