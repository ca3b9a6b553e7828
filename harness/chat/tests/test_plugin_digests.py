"""A program that is not deterministic is named with its first difference, even if all nodes have forgotten that."""

import httpx2
import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.chat.params import PluginParams
from telegraft.harness.chat.plugin_clients import MAX_DIGESTS, Digests
from telegraft.harness.run.display import Display
from telegraft.harness.run.one_run import run
from telegraft.impl.chat.rules.plugin import DIGESTS_KEPT
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.cli.doctor.plugin_determinism import Comparison, difference
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import NodeApi

NODES = (1, 2, 3)


@pytest.mark.long
async def test_a_difference_that_all_nodes_have_forgotten_is_kept():
    last = 0

    def answer(request):
        """Node 3 did something else at two entries."""
        after, limit = (int(request.url.params[name]) for name in ("after", "limit"))
        kept = range(max(after, last - DIGESTS_KEPT) + 1, last + 1)
        differs = (10, 11_000) if request.url.port == 3 else ()
        items = [{"index": i, "digest": str(i in differs), "command": f"command {i}"} for i in kept[:limit]]
        return httpx2.Response(200, json={"items": items, "next": kept[limit - 1] if len(kept) > limit else None})

    digests = Digests(NODES)
    async with open_http(1.0, httpx2.MockTransport(answer)) as http:
        for last in (9, 3_000, 6_000, 9_000, 12_000):
            for node in NODES:
                await digests.read(node, NodeApi(f"http://node:{node}", http))
            assert digests.first.entry == (10 if last > 9 else 0)
    assert difference(digests.first) == "At log entry 10 nodes 1, 2 and node 3 differ. The command: command 10"


def test_late_digests_of_a_node_are_compared_with_the_stored_ones():
    digests = Digests(NODES)
    for node, digest in ((1, "a"), (2, "b")):
        digests.add(node, {7: ("a", "seven"), 40: (digest, "forty")})
    assert digests.first == Comparison(2, 40, "forty", ((1,), (2,)))
    digests.add(3, {7: ("c", "seven"), 40: ("a", "forty")})
    assert digests.first == Comparison(2, 7, "seven", ((1, 2), (3,)))
    digests.note(Comparison(1, 50, "fifty", ((1,), (2,))))
    assert digests.first.entry == 7


def test_the_digests_kept_per_node_are_limited():
    digests = Digests((1, 2))
    digests.add(1, dict.fromkeys(range(1, MAX_DIGESTS + 2), ("a", "")))
    digests.add(2, {1: ("b", "")})
    assert digests.first.entry == 0
    digests.add(2, {2: ("b", "")})
    assert digests.first.entry == 2


@pytest.mark.long
async def test_nondeterministic_plugin_is_detected_during_the_run(tmp_path, monkeypatch):
    async def forgotten(api):
        return Comparison(0)

    monkeypatch.setattr("telegraft.harness.chat.plugin_clients.ask", forgotten)  # at the end of the run
    monkeypatch.setattr("telegraft.harness.chat.plugin_clients.BETWEEN_COMPARISONS_S", 0.5)
    put = '            state[key] = value\n            return True\n        case {"compare"'
    program = tmp_path / "kv.py"
    assert put in KV.read_text()
    drawn = put.replace("return", "state['drawn'] = __import__('random').random()\n            return")
    program.write_text(KV.read_text().replace(put, drawn))
    params = PluginParams(seed=1, duration_s=sized(2, 3), clients=sized(2, 8), faults=(), state_machine=str(program))
    record = (await run(params, tmp_path, Display(), report=False)).record
    assert (record["verdict"], record["class"], record["history_verdict"]) == ("invalid", "not-deterministic", "valid")
    assert record["reason"].startswith("At log entry ")
    assert 'The command: {"put":' in record["reason"]
    assert record["crashes"] == record["problems"] == []
