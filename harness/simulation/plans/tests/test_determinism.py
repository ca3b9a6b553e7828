"""A plan passes with the same outcome in any process. Run this module with seeds or plans to print a line for each."""

import os
import subprocess
import sys
from contextlib import ExitStack
from hashlib import blake2b
from pathlib import Path

import msgspec
import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.campaign.replay import load_plan
from telegraft.harness.simulation.plans.draw import CYCLE, draw_plan
from telegraft.harness.simulation.plans.run import run_plan

pytestmark = pytest.mark.long

CORPUS = sorted(Path(__file__).resolve().parents[2].glob("tests/corpus/*.json"))
"""Plans that a guided campaign kept, because they reach code that the seeds of ``telegraft verify`` do not."""

SHORT = "short"
"""Names the first part of a drawn plan, in which a node is killed while it installs a snapshot."""

GROUPS = {
    "short, with TLS": [SHORT],  # OpenSSL's randomness must not reach the outcome
    "corpus 1": CORPUS[::2],
    "corpus 2": [*CORPUS[1::2], CYCLE.index("embedded")],
    **{f"themes {first}": range(first, len(CYCLE), 4) for first in range(4)},
}


def plan_named(name):
    if name == SHORT:
        plan = draw_plan(CYCLE.index("transfers"))
        assert plan.tls
        faults = tuple(fault for fault in plan.faults if fault.at_s < 1)
        return msgspec.structs.replace(plan, duration_s=2.0, faults=faults, workloads={"snapshot-contents": 10})
    return draw_plan(int(name)) if name.isdigit() else load_plan(Path(name))


def summary(name):
    """Return the name of a seed or plan, its digest, and a hash of the rest of its outcome."""
    outcome = run_plan(plan_named(name))
    assert outcome.failure is None, (name, outcome.failure)
    rest = blake2b(msgspec.json.encode(msgspec.structs.replace(outcome, cpu_s=0.0)), digest_size=8).hexdigest()
    return f"{name} {outcome.digest} {rest}"


@sampled("TLS")
@pytest.mark.parametrize("group", GROUPS.values(), ids=GROUPS.keys())
def test_plans_pass_whatever_the_hash_seed_and_earlier_runs_with_the_same_outcome(group):
    assert CORPUS
    seeds = [str(name) for name in group]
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
        print(summary(argument))
