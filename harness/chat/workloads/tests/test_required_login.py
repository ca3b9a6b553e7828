"""Clients of a cluster that requires login use sessions, and all other requests are rejected."""

import io
import random
import re
import ssl
from functools import partial

import httpx2
import pytest
import trio

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.system import prepare
from telegraft.harness.chat.workloads import sessions
from telegraft.harness.chat.workloads.client_calls import ServiceCaller
from telegraft.harness.chat.workloads.deletions import DeletionLog
from telegraft.harness.chat.workloads.sessions import IDLE_USERS, Accounts, SessionCaller, SessionLog, require_login
from telegraft.harness.chat.workloads.subscribers import connect_to
from telegraft.harness.workloads.recorded_calls import RecordedCaller, SetUpFailed
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth.passwords import Passwords
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.rules import accounts as account_rules
from telegraft.impl.client.client import Client
from telegraft.impl.runtime.config import load_config
from telegraft.impl.transport.tls.tests.authority import files


@pytest.fixture
def quick(monkeypatch):
    """Clients change their sessions all the time. No thread hashes passwords: virtual time would go on meanwhile."""

    async def hashed(self, password):
        return f"hash of {password}"

    async def is_right(self, password, hashed):
        return hashed == f"hash of {password}"

    monkeypatch.setattr(Passwords, "hashed", hashed)
    monkeypatch.setattr(Passwords, "is_right", is_right)
    monkeypatch.setattr(sessions, "LOGGED_IN_ONE_IN", 4)
    monkeypatch.setattr(sessions, "CHANGED_ONE_IN", 3)


class Lane:
    """A client of two nodes with one state machine."""

    def __init__(self):
        self.accounts, self.log, self.deleted = Accounts(), SessionLog(), DeletionLog()
        transport = httpx2.ASGITransport(create_app(InMemoryService()))
        self.nodes = {
            node: Client([f"http://{node}"], transport=transport, credentials=self.accounts.headers) for node in (1, 2)
        }
        lane = SessionCaller(
            ServiceCaller(self.nodes[1], self.nodes), self.log, random.Random(1), self.deleted, self.accounts
        )
        self.caller = RecordedCaller(lane, Recorder(io.BytesIO(), lanes=1), 0)

    async def call(self, f, **request):
        return await self.caller.call(f, request, timeout_s=60)

    async def log_in(self):
        """The id of a new user, who has a session."""
        ann = (await self.call("create_user", username="ann", txn_id="t1")).reply["user_id"]
        await self.call("create_chat", actor=ann, txn_id="t2", name="tea")
        return ann

    async def require_login(self):
        self.deleted.idle_users += await require_login(self.caller, self.nodes[1], self.nodes, self.accounts)


async def chatted():
    lane = Lane()
    ann = await lane.log_in()
    await lane.require_login()
    assert len(lane.deleted.idle_users) == len(IDLE_USERS)
    await lane.call("create_user", username="bob", txn_id="t3")  # never logs in
    for _ in range(40):
        assert (await lane.call("list_chats", actor=ann)).outcome == "ok"
        assert (await lane.call("find_user", username="bob")).reply["items"]
    assert min(lane.log.probes, lane.log.without_token, lane.deleted.probes) > 5
    return lane


@pytest.mark.long
async def test_clients_do_everything_in_sessions(quick, autojump_clock):
    lane = await chatted()
    assert (lane.log.violation(), lane.deleted.violation) == ("", "")


async def test_no_probe_without_a_token_is_sent_before_logins_are_required(quick, autojump_clock):
    lane = Lane()
    ann = await lane.log_in()
    await lane.call("create_user", username="bob", txn_id="t3")  # has not logged in yet
    for _ in range(40):
        await lane.call("list_chats", actor=ann)
    assert lane.log.probes > 5
    assert (lane.log.without_token, lane.log.violation()) == (0, "")


async def test_the_first_operation_after_logins_are_required_probes_without_a_token(quick, autojump_clock):
    lane = Lane()
    ann = await lane.log_in()
    await lane.require_login()
    await lane.call("list_chats", actor=ann)
    assert (lane.log.without_token, lane.log.violation()) == (1, "")


@pytest.mark.long
async def test_accepted_request_without_a_token_is_a_violation(quick, monkeypatch, autojump_clock):
    monkeypatch.setattr(account_rules, "check_caller", lambda *_: None)
    lane = await chatted()
    assert re.fullmatch("node [12] accepted a request without a token as user [0-9]+", lane.log.violation())


async def test_a_cluster_that_cannot_be_secured_is_reported(quick, autojump_clock):
    lane = Lane()
    ann = int(await lane.log_in())
    await lane.nodes[1].as_user(ann).set_administrator(ann)  # from now on, only ann makes others
    await lane.nodes[1].as_user(ann).set_registration(True)
    with pytest.raises(SetUpFailed, match="not-an-administrator"):
        await lane.require_login()


async def test_secured_nodes_have_certificates_and_keep_them(tmp_path):
    urls, certificates = [], []
    for _ in range(2):  # a port was taken: all start again
        made = await prepare(tmp_path, nodes=2, name="demo", secured=True)
        for link in made.links.routes.values():
            for listener in link._listeners:
                await listener.aclose()
        config = load_config(made.nodes[2].config_path)
        assert config.peer_certificate == config.http_certificate
        assert config.url == made.client_urls()[2]
        certificates.append(config.http_certificate.read_bytes())
        urls += [config.url, made.direct_url(2)]
    assert all(url.startswith("https://127.0.0.1:") for url in urls)
    assert certificates[0] == certificates[1]


async def test_subscribers_open_web_sockets_over_tls(tmp_path):
    made = files(tmp_path, "127.0.0.1")
    own = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    own.load_cert_chain(made.certificate, made.key)

    async def echo(stream):
        await stream.send_all(await stream.receive_some())

    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_ssl_over_tcp, echo, 0, own, host="127.0.0.1"))
        port = listener.transport_listener.socket.getsockname()[1]
        connect = partial(connect_to, tls=ssl.create_default_context(cafile=made.ca))
        with trio.fail_after(60):
            async with await connect(f"https://127.0.0.1:{port}") as stream:
                await stream.send_all(b"hello")
                assert await stream.receive_some() == b"hello"
        nursery.cancel_scope.cancel()


def test_a_secured_run_needs_sessions_and_is_replayed_as_one(tmp_path):
    with pytest.raises(ValueError, match="secured requires sessions"):
        ChatParams(seed=1, secured=True)
    command = ChatParams(seed=1, secured=True, sessions=True).replay_command(tmp_path)
    assert command.startswith("telegraft harness run --name demo --seed 1 ")
    assert "--secured" in command
