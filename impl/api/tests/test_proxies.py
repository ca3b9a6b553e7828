"""The server's limits on streams and connections apply to the clients that a trusted proxy names."""

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.http.server import parse_bind, serve
from telegraft.impl.http.tests.memory_net import request_bytes
from telegraft.impl.runtime.config import ConfigError, load_config
from telegraft.impl.runtime.limits import DEFAULT_LIMITS


async def statuses_of(clients, proxies, limits, method, path, **headers):
    """Leave a request open for each client, from 127.0.0.1, and return the status of each first response."""
    service, statuses = SubscribableService(), []
    await service.begin()
    server = partial(serve, create_app(service), "127.0.0.1:0", limits=limits, proxies=proxies)
    async with trio.open_nursery() as nursery, AsyncExitStack() as streams:
        address = parse_bind(await nursery.start(server))
        for client in clients:
            stream = await streams.enter_async_context(await trio.open_tcp_stream(*address))
            user, forwarded = str(service.ann), f"192.0.2.{client}"
            await stream.send_all(
                request_bytes(method, path, Telegraft_User=user, X_Forwarded_For=forwarded, **headers)
            )
            statuses.append(int((await stream.receive_some()).split()[1]))
        nursery.cancel_scope.cancel()
    return statuses


@pytest.fixture(autouse=True)
def no_login(monkeypatch):
    """Let a forwarded request name its user in a header."""
    monkeypatch.setattr("telegraft.impl.api.auth.loopback_guard.PROXY_HEADERS", frozenset())


@pytest.mark.parametrize(("proxies", "last"), [(["127.0.0.0/8"], 200), (["10.0.0.0/8"], 503), ([], 503)])
async def test_streams_are_limited_per_client_of_a_trusted_proxy(proxies, last):
    limits = replace(DEFAULT_LIMITS, address_streams_max=1)
    assert await statuses_of([1, 1, 2], proxies, limits, "GET", "/v1/events") == [200, 503, last]


async def test_open_requests_are_limited_per_client_of_a_trusted_proxy():
    limits = replace(DEFAULT_LIMITS, address_connections_max=1)
    headers = {"Expect": "100-continue", "Content_Length": "2"}
    assert await statuses_of([1, 1, 2], ["127.0.0.1"], limits, "POST", "/v1/users", **headers) == [100, 503, 100]


def test_the_option_takes_addresses_and_ranges(tmp_path):
    def load(proxies):
        path = tmp_path / "node.toml"
        path.write_text(f'cluster = "c"\nnode_id = 1\ndata_dir = "d"\nhttp = "a:1"\npeer = "a:2"\nproxies = {proxies}')
        return load_config(path).proxies

    assert load(["10.0.0.5", "10.1.0.0/16", "FD00::/8"]) == ("10.0.0.5", "10.1.0.0/16", "fd00::/8")
    for invalid in ("10.0.0.5/24", "10.0.0.0/33", "10.0.0.5:80", "nginx"):
        with pytest.raises(ConfigError, match="not an IP address or a CIDR range"):
            load([invalid])
