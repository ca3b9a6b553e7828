"""Draws what each member has at the end, and counts with plain sets what the verdict must say is missing."""

import random
import re

import pytest

from telegraft.harness.checks.history.lost_writes import NODES_SHOWN, lost_writes
from telegraft.harness.workloads.tests.test_workloads import history_of

LACKS = re.compile(r"node (\d) lacks (\d+) that (?:node (\d) has|other nodes have)")


@pytest.mark.long
@pytest.mark.parametrize("size", range(1, 8))
def test_verdict_says_what_each_member_lacks_and_after_how_long(size, tmp_path):
    rng = random.Random(size)
    nodes = range(1, size + 1)
    for _ in range(15):
        added = set(range(1, rng.randint(2, 7)))
        lost = set(rng.sample(sorted(added), rng.choice([0, 0, 1])))
        shares = {node: rng.choice([1, 1, 0.7, 0]) for node in rng.sample(nodes, size)}
        holds = {node: {add for add in added - lost if rng.random() < share} for node, share in shares.items()}
        steps = [("add", add, rng.choice(nodes)) for add in added]
        steps += [("read", [], node) for node in rng.sample(nodes, 1)]  # a later read replaces it
        steps += [("read", rng.sample(sorted(adds), len(adds)), node) for node, adds in holds.items()]
        found = lost_writes(history_of(tmp_path / "history", steps), " after a wait of 60 s")

        missing = added - set.intersection(*holds.values())
        assert (found.missing if found else 0) == len(missing)
        if not found:
            continue
        assert found.acknowledged == len(added)
        assert "missing after a wait of 60 s" in found.summary
        assert "diverged" not in found.summary

        somewhere = set.union(*holds.values())
        lacks = {node: somewhere - adds for node, adds in holds.items() if somewhere - adds}
        named = LACKS.findall(found.summary)
        assert [int(count) for _, count, _ in named] == sorted(map(len, lacks.values()), reverse=True)[:NODES_SHOWN]
        for node, count, holder in named:
            assert len(lacks[int(node)]) == int(count)
            holders = [str(other) for other in nodes if lacks[int(node)] <= holds[other]]
            assert holder in (holders or [""])
        nowhere = re.findall(r"no node has the other (\d+)", found.summary)
        assert nowhere == ([str(len(added - somewhere))] if lacks and added - somewhere else [])
