"""An error on one peer connection ends that connection; only the node's own failures end the node."""

import errno
from pathlib import Path

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.transport import tcp
from telegraft.impl.transport.tests.endpoints import (
    HELLO,
    PATIENCE_S,
    End,
    dial,
    ended,
    free_port,
    pair,
    reply,
    running,
)


def fail_once(monkeypatch, owner, name, error):
    original = getattr(owner, name)

    def fail(*_arguments, **_options):
        monkeypatch.setattr(owner, name, original)
        raise error

    monkeypatch.setattr(owner, name, fail)


async def assert_delivers(sender, receiver, message):
    with trio.fail_after(PATIENCE_S):
        while not receiver.received.statistics().current_buffer_used:
            sender.network.send(message)
            await trio.sleep(0.005)


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (tcp.FrameReader, "feed"),
        (trio, "open_tcp_stream"),
        (tcp.DirectStream, "send_now"),
        (tcp.DirectStream, "set_option"),
    ],
)
async def test_an_unexpected_exception_is_logged_and_counted(owner, name, monkeypatch):
    fail_once(monkeypatch, owner, name, RuntimeError("a bug"))
    with capture_logs() as logged:
        async with pair() as (one, two):
            await assert_delivers(one, two, reply(1))
            await assert_delivers(two, one, reply(1, source=2, target=1))
            assert sum(end.network.statistics().failed_streams for end in (one, two)) == 1
    assert [line["log_level"] for line in logged if line.get("exc_info")] == ["error"]


async def test_an_error_of_accept_is_retried(monkeypatch):
    fail_once(monkeypatch, trio.SocketListener, "accept", OSError(errno.EINVAL, "Invalid argument"))
    async with pair() as (one, two):
        await assert_delivers(one, two, reply(1))
        await assert_delivers(two, one, reply(1, source=2, target=1))


async def send_hello(error):
    """Connect to a node whose ``admit`` raises the error. Return its statistics once it has closed the stream."""

    async def admit(_hello):
        raise error

    two = End(2, port := free_port(), {}, admit=admit)
    async with running(two), await dial(port) as stream:
        await stream.send_all(HELLO)
        assert await ended(stream)
        await trio.testing.wait_all_tasks_blocked()
    return two.network.statistics()


@pytest.mark.long
async def test_a_bug_in_verifying_a_peer_ends_its_stream():
    assert (await send_hello(KeyError("a bug"))).failed_streams == 1


@pytest.mark.parametrize("error", [StorageFailed("write", Path("pins"), OSError(errno.EIO, "I/O")), AssertionError()])
async def test_a_failed_disk_or_invariant_ends_the_node(error):
    with pytest.RaisesGroup(type(error), flatten_subgroups=True):
        await send_hello(error)
