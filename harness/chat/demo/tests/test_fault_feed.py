"""The web UI gets a run's faults from the harness, even if the node that served it is down."""

import contextlib
import json
import signal

import httpx2
import pytest
import trio

from harness.bench.tests.small_server import answer, served
from harness.chat.demo import web_access
from harness.chat.demo.tests.test_demo import PATIENCE_S, chatting
from harness.chat.demo.web_access import FaultFeed
from harness.cluster.links import Links, dedicated_routes

PATH = "/page/faults.json"


def test_a_fault_is_listed_from_its_start_and_only_the_latest_are_kept(monkeypatch):
    monkeypatch.setattr(web_access, "MAX_FAULTS", 2)
    now_s = iter(range(1, 99))
    told = FaultFeed(lambda: next(now_s))
    request = f"GET {PATH} HTTP/1.1\r\nHost: a\r\n\r\n".encode()

    def faults():
        return json.loads(told.answer_to(request).partition(b"\r\n\r\n")[2])

    assert faults() == []
    told.note(7, "kill -9 of node 1", started=True)
    assert faults() == [{"id": 7, "what": "kill -9 of node 1", "began_ms": 1000, "ended_ms": None}]
    told.note(8, "b", started=True)
    told.note(7, "kill -9 of node 1", started=False)
    assert [(fault["id"], fault["ended_ms"]) for fault in faults()] == [(7, 3000), (8, None)]
    told.note(9, "c", started=True)
    told.note(7, "kill -9 of node 1", started=False)
    assert [fault["id"] for fault in faults()] == [8, 9]
    told.note_unscheduled("d")
    told.note_unscheduled("e", lasts=True)
    assert [(fault["id"], fault["what"]) for fault in faults()] == [(-1, "d"), (-2, "e")]
    assert [fault["ended_ms"] is None for fault in faults()] == [False, True]
    assert told.answer_to(b"GET /v1/status HTTP/1.1\r\n\r\n") is None
    assert told.answer_to(b"") is None


async def test_the_harness_answers_in_place_of_a_node_that_is_cut_off_or_down():
    with contextlib.ExitStack() as node:
        address = node.enter_context(served(lambda asked: answer(body=b"node")))
        links = Links(dedicated_routes({1: address}, {1: address}))
        await links.open()
        told = FaultFeed(lambda: 1)
        told.note(7, "SIGSTOP of node 1", started=True)
        links.intercept_clients(told.answer_to)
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


@pytest.mark.long
def test_a_run_prints_the_web_ui_url_and_serves_the_faults(tmp_path):
    with chatting(tmp_path) as (process, _), httpx2.Client(trust_env=False, follow_redirects=True) as http:

        def found(url):
            while process.poll() is None:
                with contextlib.suppress(httpx2.TransportError):  # some of the faults reset connections
                    return http.get(url)
            raise AssertionError("the run has ended")

        page = found(next(line for line in process.stderr if line.endswith("/#nodes\n")).partition("#")[0])
        assert "<title>Telegraft</title>" in page.text
        healed = []
        while not healed:
            healed = [fault for fault in found(page.url.join(PATH)).json() if fault["ended_ms"]]
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=PATIENCE_S)
    assert healed[0]["began_ms"] < healed[0]["ended_ms"]
