"""The web UI gets a run's faults from the harness, even if the node that served it is down."""

import contextlib
import json

import httpx2
import pytest
import trio

from telegraft.harness.bench.tests.small_server import answer, served
from telegraft.harness.chat.demo import web_access
from telegraft.harness.chat.demo.web_access import FaultFeed
from telegraft.harness.cluster.network.links import Links, dedicated_routes

PATH = "/page/faults.json"


def test_a_fault_is_listed_from_its_start_and_only_the_latest_are_kept(monkeypatch):
    monkeypatch.setattr(web_access, "MAX_FAULTS", 2)
    now_s = iter(range(1, 99))
    feed = FaultFeed(lambda: next(now_s))
    request = f"GET {PATH} HTTP/1.1\r\nHost: a\r\n\r\n".encode()

    def faults():
        return json.loads(feed.answer_to(request).partition(b"\r\n\r\n")[2])

    assert faults() == []
    feed.note(7, "kill -9 of node 1", started=True)
    assert faults() == [{"id": 7, "what": "kill -9 of node 1", "began_ms": 1000, "ended_ms": None}]
    feed.note(8, "b", started=True)
    feed.note(7, "kill -9 of node 1", started=False)
    assert [(fault["id"], fault["ended_ms"]) for fault in faults()] == [(7, 3000), (8, None)]
    feed.note(9, "c", started=True)
    feed.note(7, "kill -9 of node 1", started=False)
    assert [fault["id"] for fault in faults()] == [8, 9]
    feed.note_unscheduled("d")
    feed.note_unscheduled("e", lasts=True)
    assert [(fault["id"], fault["what"]) for fault in faults()] == [(-1, "d"), (-2, "e")]
    assert [fault["ended_ms"] is None for fault in faults()] == [False, True]
    assert feed.answer_to(b"GET /v1/status HTTP/1.1\r\n\r\n") is None
    assert feed.answer_to(b"") is None


async def test_the_harness_answers_in_place_of_a_node_that_is_cut_off_or_down():
    with contextlib.ExitStack() as node:
        address = node.enter_context(served(lambda asked: answer(body=b"node")))
        links = Links(dedicated_routes({1: address}, {1: address}))
        await links.open()
        feed = FaultFeed(lambda: 1)
        feed.note(7, "SIGSTOP of node 1", started=True)
        links.intercept_clients(feed.answer_to)
        host, port = links.client_address[1]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(links.serve)
            async with httpx2.AsyncClient(trust_env=False, base_url=f"http://{host}:{port}") as http:

                async def faults():
                    return [fault["what"] for fault in (await http.get(PATH)).json()]

                assert await faults() == ["SIGSTOP of node 1"]
                assert (await http.get("/v1/status")).content == b"node"
                assert await faults() == ["SIGSTOP of node 1"]
                assert links.client[1].statistics().connections_accepted == 1
                links.client[1].close("fault")
                assert await faults() == ["SIGSTOP of node 1"]
                links.client[1].release("fault", reset=True)
                await trio.to_thread.run_sync(node.close)
                assert await faults() == ["SIGSTOP of node 1"]
                with pytest.raises(httpx2.TransportError):
                    await http.get("/v1/status")
            nursery.cancel_scope.cancel()
