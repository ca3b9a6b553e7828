"""A bounded queue whose capacity is not given is decided without the general search."""

import random
from collections import deque

import pytest

from linearizability import Operation, Verdict, check
from linearizability.models import find
from linearizability.models.guided_check import FIRST_PATIENCE
from linearizability.search.greedy import Sweep


def simulated(seed, calls=300, clients=10, capacity=8):
    """Each client calls, takes effect and returns in three separate steps."""
    rng, inside, done, running = random.Random(seed), deque(), [], {}
    for now in range(1, 100 * calls):
        client = rng.randrange(clients)
        if client not in running:
            if len(done) + len(running) < calls:
                running[client] = [now, ("enqueue", now) if rng.random() < 0.55 else ("dequeue", None)]
        elif len(running[client]) == 3:
            call, request, reply = running.pop(client)
            done.append(Operation(call, client, call, now, request, reply))
            if len(done) == calls:
                break
        elif running[client][1][0] == "dequeue":
            running[client].append(inside.popleft() if inside else None)
        elif len(inside) == capacity:
            running[client].append(False)
        else:
            inside.append(running[client][1][1])
            running[client].append(None)
    return done


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_an_unknown_capacity_needs_no_general_search(seed):
    result = check(find("bounded-queue"), simulated(seed), max_configurations=1_000)
    assert (result.verdict, result.partitions[0].method) == (Verdict.VALID, "greedy-sweep")


def test_no_sweep_gets_a_second_try_on_a_violation_that_the_monitor_finds(monkeypatch):
    patiences, run = set(), Sweep.run
    monkeypatch.setattr(Sweep, "run", lambda self, *limits: patiences.add(limits[0]) or run(self, *limits))
    valid = simulated(0, calls=60, clients=3, capacity=2)
    later = valid[-1].ret + 1
    phantom = Operation(later, 0, later, later + 1, ("dequeue", None), "never enqueued")
    assert check(find("bounded-queue"), [*valid, phantom], explain=False).verdict is Verdict.INVALID
    assert patiences == {FIRST_PATIENCE}
