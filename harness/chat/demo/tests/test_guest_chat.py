"""The nodes of a finished run are restarted without their proxies."""

from unittest.mock import AsyncMock, create_autospec

import httpx2
import pytest
import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.demo import guest_chat
from telegraft.harness.chat.demo.guest_chat import restart_for_guests
from telegraft.harness.chat.system import prepare
from telegraft.impl.chat.commands import Rejected
from telegraft.impl.client.errors import RequestRejected

pytestmark = pytest.mark.long


async def test_chat_that_a_guest_has_deleted_is_reported_without_an_error(tmp_path, monkeypatch):
    refusal = RequestRejected(Rejected("unknown-chat", 0), attempts=1, node=1)
    cluster = create_autospec(Cluster, instance=True)
    cluster.client_urls.return_value = {1: "http://127.0.0.1:1"}
    monkeypatch.setattr(guest_chat, "_without_proxies", lambda _: cluster)
    monkeypatch.setattr(guest_chat, "open_chat", AsyncMock(side_effect=refusal))

    said = []
    await restart_for_guests(tmp_path, said.append)
    assert said == [f"The chat cannot be opened again: {refusal}"]


async def test_guests_can_use_the_nodes_of_a_run(tmp_path):
    cluster = await prepare(tmp_path, nodes=3, name="demo")
    async with trio.open_nursery() as links:
        links.start_soon(cluster.links.serve)
        await cluster.start()
        async with httpx2.AsyncClient(trust_env=False, timeout=30) as http:
            url = known = cluster.client_urls()[1]
            ann = (await http.post(f"{url}/v1/users", json={"username": "ann"})).json()
        await cluster.stop()
        links.cancel_scope.cancel()

    said = []
    told = trio.Event()
    async with trio.open_nursery() as nursery:

        def say(text):
            said.append(text)
            told.set()

        nursery.start_soon(restart_for_guests, tmp_path / "nodes", say)
        await told.wait()
        url = next(word.partition("/#")[0] for word in said[0].split() if word.startswith("http"))
        async with httpx2.AsyncClient(trust_env=False, timeout=30) as http:
            found = (await http.get(f"{url}/v1/users?username=ann")).json()
            nodes = (await http.get(f"{url}/v1/status")).json()["peers"].values()
            answers = [(await http.get(f"{node}/livez")).status_code for node in nodes]
        nursery.cancel_scope.cancel()
    assert [user["user_id"] for user in found["items"]] == [ann["user_id"]]
    assert answers == [200, 200, 200]
    assert url == known  # a page that was opened during the run goes on
