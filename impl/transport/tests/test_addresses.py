"""Unusable addresses and name resolution: a hanging resolver cannot block a node."""

import socket
import threading
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from telegraft.impl.transport.tcp import AddressUnusable
from telegraft.impl.transport.tests.endpoints import PATIENCE_S, End, free_port, pair, reply, running


async def test_an_address_in_use_is_named() -> None:
    async with pair() as (one, _):
        port = one.network._listen[1]
        with pytest.raises(AddressUnusable, match=f"127.0.0.1:{port} is in use"):
            await End(1, port, {}).network.run()


async def test_an_address_of_another_machine_is_named() -> None:
    network = End(1, 9, {}).network
    network._listen = ("192.0.2.1", 9)  # for documentation: nobody has it
    with pytest.raises(AddressUnusable, match=r"192\.0\.2\.1:9 cannot be listened on .*: `peer` must be an address"):
        await network.run()


async def test_a_name_is_looked_up() -> None:
    port = free_port()
    two = End(2, port, {1: free_port()})
    one = End(1, free_port(), {2: port}, host="localhost")
    async with running(one, two):
        await one.send_when_up(reply(1))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(1)


@pytest.mark.parametrize("error", [socket.gaierror(-2, "not known"), UnicodeError("label too long")])
async def test_a_name_that_is_not_found_is_asked_for_again(error: Exception, monkeypatch: pytest.MonkeyPatch) -> None:
    one, asked = End(1, free_port(), {2: 1}, host="two.invalid"), []
    resolve = socket.getaddrinfo

    def not_found(host: Any, *arguments: Any, **options: Any) -> Any:
        if host != "two.invalid":
            return resolve(host, *arguments, **options)
        asked.append(host)
        raise error

    monkeypatch.setattr(socket, "getaddrinfo", not_found)
    async with running(one):
        with trio.fail_after(PATIENCE_S):
            while len(asked) < 3:
                await trio.sleep(0.005)


async def test_a_resolver_that_hangs_costs_one_thread_of_its_own_per_link(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    one = End(1, 0, {2: 1, 3: 1}, host="peer.invalid")
    hanging, asked, answer, resolve = [], threading.Semaphore(0), threading.Event(), socket.getaddrinfo
    returned = []

    def hang(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:
        if flags or "peer.invalid" not in str(host):  # numeric: never hangs
            return resolve(host, port, family, type, proto, flags)
        hanging.append(host)
        asked.release()
        returned.append(answer.wait(PATIENCE_S))
        raise socket.gaierror(socket.EAI_AGAIN, "try again")

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(one.network.run)
            for _ in range(2):
                assert await trio.to_thread.run_sync(asked.acquire, True, PATIENCE_S)
            await trio.sleep(600)
            assert len(hanging) == 2
            assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
            nursery.cancel_scope.cancel()
        assert returned == []  # the end of a node does not wait for the resolver
    finally:
        answer.set()
