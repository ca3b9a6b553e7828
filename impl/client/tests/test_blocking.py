"""``SyncClient`` with forks, signals, threads, callbacks, event loops and the interpreter's exit."""

import asyncio
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from random import Random

import anyio
import pytest

from telegraft import Client, ClientClosed, NotDone, OutcomeUnknown, RequestRejected, SyncClient
from telegraft.impl.client.attempts import coalescing
from telegraft.impl.client.http.connections import Transport
from telegraft.impl.client.tests.forking import FORK_WARNING, in_child, open_streams
from telegraft.impl.client.tests.threaded import PATIENCE_S, PATIENT, raw_server

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings(FORK_WARNING)]

TRANSPORTS = pytest.mark.parametrize("transport", [lambda: None, Transport], ids=["sockets", "async transport"])


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.002)


def wait_for_a_reader():
    wait_until(lambda: any(stream._is_in_use for stream in open_streams()))


@contextmanager
def on_signal(handler):
    """Yield a function with which another thread makes this one run ``handler``."""
    thread_id = threading.get_ident()
    previous = signal.signal(signal.SIGUSR1, handler)
    try:
        yield lambda *_: signal.pthread_kill(thread_id, signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, previous)


def test_forked_async_clients_share_no_transaction_id(nodes):
    ann = Client(nodes.urls, user_id=nodes.service.ann, rng=Random(1))
    assert [in_child(lambda: asyncio.run(ann.send(nodes.chat, "same")).seq) for _ in range(2)] == [3, 4]


@pytest.mark.usefixtures("recovery_deadline")
def test_subscription_continues_in_both_processes_after_a_fork_during_a_read(nodes, ann):
    def child():
        with events:
            ann.send(nodes.chat, "hello")
            return next(events).message.text

    links = []
    with ThreadPoolExecutor() as pool, ann.events(link=links.append) as events:
        reading = pool.submit(next, events)
        wait_for_a_reader()
        assert in_child(child) == "hello"
        assert reading.result(PATIENCE_S).message.text == "hello"
        ann.send(nodes.chat, "later")
        assert next(events).message.text == "later"
    assert len(links) == 1


@contextmanager
def held_send(nodes, ann, monkeypatch):
    """Keep one send in flight during the block. Yield a thread pool, and the number of messages in each request."""

    def holding(self, url, requests, timer, exchange=Client._exchange):
        sizes.append(len(requests))
        if len(sizes) == 1:
            released.wait(PATIENCE_S)
        return exchange(self, url, requests, timer)

    sizes = []
    released = threading.Event()
    monkeypatch.setattr(Client, "_exchange", holding)
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 2 * PATIENCE_S)
    with ThreadPoolExecutor(8) as pool:
        pool.submit(ann.send, nodes.chat, "held")
        wait_until(lambda: sizes)
        yield pool, sizes
        released.set()


@pytest.mark.usefixtures("recovery_deadline")
def test_child_does_not_wait_for_a_send_that_was_in_flight_at_the_fork(nodes, ann, monkeypatch):
    with held_send(nodes, ann, monkeypatch):
        in_child(lambda: ann.send(nodes.chat, "child"))
    assert nodes.texts() == ["child", "held"]


def test_threads_share_a_request_and_get_their_own_results(nodes, ann, monkeypatch):
    batches = ann._client._coalescer.get()._latest
    with held_send(nodes, ann, monkeypatch) as (pool, sizes):
        sends = {text: pool.submit(ann.send, nodes.chat, text) for text in "abcde"}
        wait_until(lambda: [len(batch.members) for batch in batches.values()] == [5])
    assert sizes == [1, 5]
    seqs = {message.text: message.seq for message in ann.iter_messages(nodes.chat, after=3)}
    assert {text: send.result().seq for text, send in sends.items()} == seqs


@TRANSPORTS
@pytest.mark.parametrize("raised", [KeyboardInterrupt, TimeoutError])
@pytest.mark.parametrize("call", [SyncClient.events, lambda client: client.send(1, "x")], ids=["subscribe", "send"])
def test_exception_from_a_signal_handler_ends_a_call(call, raised, transport):
    def handler(*_):
        raise raised

    def interrupt_once_waiting(*_):
        time.sleep(0.02)
        interrupt()

    with (
        on_signal(handler) as interrupt,
        raw_server(interrupt_once_waiting) as url,
        SyncClient([url], user_id=1, transport=transport(), **PATIENT) as client,
    ):
        with pytest.raises(raised):
            call(client)
        assert client.statistics().open == 0
        assert not open_streams()


@TRANSPORTS
@pytest.mark.usefixtures("recovery_deadline")
def test_subscription_continues_after_ctrl_c(nodes, transport):
    with (
        on_signal(signal.default_int_handler) as interrupt,
        SyncClient(nodes.urls, user_id=nodes.service.ann, transport=transport()) as ann,
        ann.events(link=lambda _: threading.Timer(0.05, interrupt).start()) as events,
    ):
        with pytest.raises(KeyboardInterrupt):
            next(events)
        ann.send(nodes.chat, "hello")
        assert next(events).message.text == "hello"


def test_signal_handler_can_send_and_close_the_interrupted_subscription(nodes, ann):
    def say_goodbye(*_):
        ann.send(nodes.chat, "goodbye")
        events.close()

    events = ann.events(chat_id=ann.create_chat("quiet").chat_id)
    with on_signal(say_goodbye) as interrupt, ThreadPoolExecutor() as pool:
        pool.submit(lambda: interrupt(wait_for_a_reader()))
        assert list(events) == []
    assert nodes.texts() == ["goodbye"]


def test_closing_wakes_a_subscriber_on_another_thread(ann):
    with ThreadPoolExecutor() as pool:
        with ann.events() as events:
            reading = pool.submit(list, events)
            wait_for_a_reader()
        assert reading.result(PATIENCE_S) == []

        reading = pool.submit(list, ann.events())
        wait_for_a_reader()
        ann.close()
        assert isinstance(reading.exception(PATIENCE_S), ClientClosed)
    assert not open_streams()


@TRANSPORTS
def test_closing_during_a_send_makes_its_outcome_unknown(transport):
    with raw_server(lambda *_: client.close()) as url:
        client = SyncClient([url], user_id=1, transport=transport(), **PATIENT)
        with pytest.raises(OutcomeUnknown, match="1 attempt") as caught:
            client.send(1, "x", txn_id="mine")
    assert "no response within" not in str(caught.value)
    assert caught.value.txn_id == "mine"


def test_callback_runs_on_the_iterating_thread_and_can_call_the_client(nodes, ann):
    def accept():
        threads.add(threading.current_thread())
        for invitation in bob.iter_invitations():
            bob.join(invitation.chat_id)

    threads = set()
    bob = ann.as_user(nodes.service.bob)
    ann.invite(ann.create_chat("team", is_private=True).chat_id, bob.user_id)
    assert next(bob.events(invitations=accept)).message.kind == "join"
    assert threads == {threading.current_thread()}


def test_subscription_begins_when_created_and_closes_when_dropped(nodes, ann):
    events = ann.events()
    assert events.position is not None
    ann.send(nodes.chat, "first")
    assert next(events).message.text == "first"
    assert len(open_streams()) == 2
    del events
    assert len(open_streams()) == 1


def test_failure_to_subscribe_is_raised_by_the_first_read(nodes, ann):
    outsider = ann.as_user(ann.create_user("cid").user_id)
    events = outsider.events(chat_id=nodes.chat)
    outsider.join(nodes.chat)
    with pytest.raises(RequestRejected, match="not-a-member"):
        next(events)


@pytest.mark.usefixtures("recovery_deadline")
def test_connection_that_the_node_closed_is_not_reused(nodes, ann):
    ann.send(nodes.chat, "one")
    nodes.call(nodes.stop, 0)
    nodes.call(anyio.wait_all_tasks_blocked)
    nodes.call(nodes.restart, 0)
    ann.send(nodes.chat, "two")
    assert ann.statistics().attempts == 2


def test_hanging_resolver_does_not_extend_the_deadline(monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait(PATIENCE_S))
    with SyncClient(["http://node.invalid"], timeout_s=0.05) as client, pytest.raises(NotDone, match="timed out"):
        client.status()
    released.set()


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_calls_work_inside_a_running_event_loop(backend, nodes, ann):
    async def notebook_cell():
        with ann.events() as events:
            ann.send(nodes.chat, "hello")
            return next(events).message.text

    assert anyio.run(notebook_cell, backend=backend) == "hello"


UNTIDY_PROGRAM = """
import atexit, sys, threading
atexit.register(lambda: ann.send(int(sys.argv[3]), "goodbye"))
from telegraft import SyncClient
ann = SyncClient([sys.argv[1]], user_id=int(sys.argv[2]))
unread = ann.events()
threading.Thread(target=list, args=[ann.events()], daemon=True).start()
"""


def test_program_that_closes_nothing_can_send_at_exit_and_ends_quietly(nodes):
    arguments = [nodes.urls[0].replace("127.0.0.1", "localhost"), str(nodes.service.ann), str(nodes.chat)]
    done = subprocess.run(
        [sys.executable, "-P", "-c", UNTIDY_PROGRAM, *arguments], capture_output=True, timeout=PATIENCE_S
    )
    assert (done.returncode, done.stderr) == (0, b"")
    assert nodes.texts() == ["goodbye"]
