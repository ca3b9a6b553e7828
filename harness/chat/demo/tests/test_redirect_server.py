"""The redirect server leads to a reachable node, whichever others are down or partitioned."""

from types import SimpleNamespace

import httpx2
import trio

from telegraft.harness.bench.tests.small_server import answer, served
from telegraft.harness.chat.demo.web_access import RedirectServer
from telegraft.harness.cluster.network.links import Links, dedicated_routes
from telegraft.harness.run.node_status import NodeView


async def test_a_browser_is_sent_to_a_node_that_is_up_and_other_clients_are_proxied():
    with served(lambda asked: answer(body=b"one")) as one, served(lambda asked: answer(body=b"two")) as two:
        nodes = {1: SimpleNamespace(state="up", http=one), 2: SimpleNamespace(state="up", http=two)}
        links = Links(dedicated_routes({1: one, 2: two}, {1: one, 2: two}))
        urls = {1: "http://one", 2: "http://two"}
        cluster = SimpleNamespace(nodes=nodes, guest_links=links.client, guest_url=urls.get)
        watch = SimpleNamespace(views={1: NodeView(responsive=True), 2: NodeView(responsive=True)}, leader=lambda: 2)
        entrance = RedirectServer(cluster, watch)
        host, port = await entrance.open()

        async def found():
            """Where a browser is sent, and who answers a program."""
            async with httpx2.AsyncClient(trust_env=False, base_url=f"http://{host}:{port}") as http:
                page, status = await http.get("/"), await http.get("/v1/status")
            return page.status_code, page.headers["location"], status.content

        async with trio.open_nursery() as nursery:
            nursery.start_soon(entrance.serve)
            assert await found() == (307, "http://two/", b"two")
            nodes[2].state = "paused"
            assert await found() == (307, "http://one/", b"one")
            nodes[2].state = "up"
            links.client[1].close("fault")
            watch.leader = lambda: 1
            assert await found() == (307, "http://two/", b"two")
            watch.views[2].responsive = False
            links.client[1].release("fault", reset=False)
            assert await found() == (307, "http://one/", b"one")
            nursery.cancel_scope.cancel()
