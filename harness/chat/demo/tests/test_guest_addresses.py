"""Guests and a run's own clients never share an address."""

import pytest
import trio

from telegraft.harness.chat.system import prepare
from telegraft.impl.runtime.config import load_config


@pytest.mark.long
@pytest.mark.parametrize("secured", [False, True])
async def test_nodes_advertise_only_the_addresses_for_guests(tmp_path, secured):
    cluster = await prepare(tmp_path, nodes=3, name="tested", secured=secured, has_guests=True)
    for_guests = {node: cluster.guest_url(node) for node in cluster.nodes}
    assert len({*for_guests.values(), *cluster.client_urls().values()}) == 6
    for node in cluster.nodes.values():
        assert load_config(node.config_path).peer_urls == for_guests
        assert cluster.guest_links[node.node_id].target == node.http

    cluster.links.cut_clients("fault", [1])
    arrived = trio.Event()
    cluster.guest_links[1].on_connection = arrived.set
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        host, port = for_guests[1].partition("://")[2].split(":")
        async with await trio.open_tcp_stream(host, int(port)):
            await arrived.wait()
        nursery.cancel_scope.cancel()
    assert cluster.guest_links[1].statistics().connections_held == 1
    assert not cluster.links.client[1].statistics().connections_accepted
