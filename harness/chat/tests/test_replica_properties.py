"""Compares the verdicts on the chat's members with plain oracles, for any number of members."""

import json
import random
from itertools import combinations, product
from types import SimpleNamespace

import httpx2
import pytest

from telegraft.harness.chat import replicas
from telegraft.impl.cli.doctor.plugin_determinism import compare

SIZES = range(1, 8)


@pytest.mark.parametrize("size", SIZES)
def test_first_entry_on_which_any_two_members_differ_is_found(size):
    rng = random.Random(size)
    for _ in range(40):
        digests = {}
        for node in rng.sample(range(1, size + 1), size):
            known = rng.sample(range(5, 14), rng.randint(0, 6))
            digests[node] = {index: ("0" * 31 + rng.choice("aaaaaaaaaabc"), f"put {index}") for index in known}
        pairs = combinations(digests.values(), 2)
        shared = [(index, one[index] != other[index]) for one, other in pairs for index in one.keys() & other.keys()]
        entry = min((index for index, differs in shared if differs), default=0)

        found = compare(digests)
        assert (found.entry, found.compared) == (entry, len(dict(shared)))
        at_entry = {node: known[entry] for node, known in digests.items() if entry in known}
        groups = {frozenset(node for node in at_entry if at_entry[node] == one) for one in at_entry.values()}
        assert set(map(frozenset, found.nodes)) == groups


@pytest.mark.parametrize("size", SIZES)
def test_alarm_of_any_member_counts_unless_damage_explains_it(size, tmp_path):
    rng = random.Random(size)
    for _ in range(12):
        nodes = [
            SimpleNamespace(node_id=number, may_exit=rng.random() < 0.15, log_path=tmp_path / str(number))
            for number in range(1, size + 1)
        ]
        alarms = ["state-diverged", "state-disputed", "log-diverged", *["disk-hung"] * 2 * size]
        raised = {node.node_id: rng.choices(alarms, k=2) for node in nodes}
        for node in nodes:
            lines = [json.dumps({"alarm": alarm, "detail": ""}).encode() for alarm in raised[node.node_id]]
            node.log_path.write_bytes(b"\n".join([b"\xff cut off", b"{}", *lines]))

        intact = [raised[node.node_id] for node in nodes if not node.may_exit]
        excused = {"disk-hung"} if len(intact) == size else {"disk-hung", "state-disputed", "log-diverged"}
        assert bool(replicas.unexplained_divergence(nodes)) == any(set(own) - excused for own in intact)


@pytest.mark.parametrize("size", [1, 5])
async def test_every_serving_member_must_be_confirmed(size, monkeypatch):
    nodes = range(1, size + 1)
    cluster = SimpleNamespace(serving=set(nodes), direct_url=lambda node: f"http://node{node}")
    states = {}

    async def status_of(http, url):
        state = states[url[-1]]
        return None if state == "silent" else SimpleNamespace(refuses_reads=state * (state == "fenced"), alarms={})

    monkeypatch.setattr(replicas, "status_of", status_of)
    transport = httpx2.MockTransport(lambda request: httpx2.Response(200, json={"members": states}))
    async with httpx2.AsyncClient(transport=transport) as http:
        for odd, state in product(nodes, ["confirmed", "silent", "fenced", "diverged", "disputed", "unconfirmed"]):
            states = {str(node): state if node == odd else "confirmed" for node in nodes} | {"9": "unconfirmed"}
            obstacle = await replicas._obstacle(cluster, http, {})
            assert obstacle == "" if state == "confirmed" else f"node {odd} " in obstacle
