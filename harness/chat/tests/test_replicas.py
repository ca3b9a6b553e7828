"""A run notices replicas that differ, also if the nodes have repaired them."""

import json
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import httpx2
import pytest
import trio

from telegraft.harness.chat import replicas
from telegraft.harness.chat.cluster import prepare_direct
from telegraft.impl.storage.initialization import STATE_FILE


@pytest.mark.parametrize(
    ("alarm", "damaged", "is_violation"),
    [
        ("state-diverged", None, True),
        ("state-diverged", 1, True),
        ("state-diverged", 2, False),
        ("state-disputed", None, True),
        ("log-diverged", 1, False),
        ("clock-skew", None, False),
    ],
)
def test_only_damage_explains_a_logged_divergence(alarm, damaged, is_violation, tmp_path):
    nodes = prepare_direct(tmp_path, nodes=3, name="tested").nodes
    line = json.dumps({"event": "alarm raised", "alarm": alarm, "detail": "at entry 7"})
    nodes[2].log_path.write_text(f'Traceback\n{{"event": "ready"}}\n{line}\n')
    if damaged:
        nodes[damaged].may_exit = True
    assert (f"node 2 raised {alarm}" in replicas.unexplained_divergence(nodes.values())) == is_violation


@pytest.mark.parametrize(("last", "problem"), [("confirmed", ""), ("diverged", "the state of node 3 is diverged")])
async def test_the_final_comparison_waits_for_a_repair(last, problem, tmp_path, monkeypatch, autojump_clock):
    results = iter(["diverged", "unconfirmed"])

    class Serving:
        refuses_reads = ""

    async def status_of(http, url):
        return Serving

    def compare(request):
        return httpx2.Response(200, json={"members": {"1": "confirmed", "2": "confirmed", "3": next(results, last)}})

    monkeypatch.setattr(replicas, "status_of", status_of)
    monkeypatch.setattr(
        replicas, "open_http", lambda *_, **__: httpx2.AsyncClient(transport=httpx2.MockTransport(compare))
    )
    found = await replicas.wait_until_equal(prepare_direct(tmp_path, nodes=3, name="tested"), {}, trio.move_on_after)
    assert found.partition(": ")[2] == problem


@pytest.mark.parametrize(("listed", "error"), [((7, 8), ""), ((7,), "node 1 still stores bytes of file 8")])
async def test_only_bytes_of_an_unlisted_file_are_reported(listed, error, tmp_path, autojump_clock):
    with closing(sqlite3.connect(tmp_path / STATE_FILE)) as database:
        database.execute("CREATE TABLE file_chunks AS SELECT 7 AS file_id UNION SELECT 8")

    async def iter_files():
        for file_id in listed:
            yield SimpleNamespace(file_id=file_id)

    node = SimpleNamespace(node_id=1, data_dir=tmp_path)
    reported = await replicas.wait_until_purged([node], SimpleNamespace(iter_files=iter_files), trio.move_on_after)
    assert reported.partition(",")[0] == error
