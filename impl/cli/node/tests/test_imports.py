"""A node that is ready imports nothing on its event loop, where an import would hold up heartbeats and requests."""

import json
import socket
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx2
import pytest
import tomli_w

from telegraft import SyncClient
from telegraft.dev.sizes import sampled
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.chat.push.tests.browsers import CONTACT, PEM, Browser
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.runtime.config import load_config
from telegraft.impl.tests.import_watch import imports_in
from telegraft.impl.transport.tests.endpoints import free_port
from telegraft.impl.transport.tls.tests.authority import CLUSTER, files_of_node

pytestmark = pytest.mark.long

PATIENCE_S = 60
PASSWORD = "kettle drums and tea"
COUNTER = Path(__file__).resolve().parents[4] / "docs/examples/counter.py"

LAST_ENDPOINTS = {"close_account": 1, "leave": 2, "delete_chat": 3, "end_session": 4}
"""The order of the operations that remove a user, the chat or the session, which the others need."""

WATCHED_NODE = """
from telegraft.impl import __main__
from telegraft.impl.cli.node.startup import fast_imports
from telegraft.impl.tests.import_watch import watch

with fast_imports():
    from telegraft.impl.cli.node import node_process

def print_ready(config, usual=node_process._print_ready):
    watch()
    usual(config)

def exists(path, usual=node_process.static_files.exists):
    return path.uper() if path == "/bug" else usual(path)

node_process._print_ready = print_ready
node_process.static_files.exists = exists
__main__.main()
"""

WATCHED_STATE_MACHINE = """
from telegraft.impl import __main__
from telegraft.impl.chat.out_of_process.server import StateMachineServer
from telegraft.impl.tests.import_watch import watch

def open_and_watch(server, request, usual=StateMachineServer._open):
    opened = usual(server, request)
    watch()
    return opened

StateMachineServer._open = open_and_watch
__main__.main()
"""


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@contextmanager
def watched(log, program, *arguments):
    """Yield the process of a program. Then stop it, and check what it has imported."""
    command = [sys.executable, "-P", "-c", program, *arguments]
    with log.open("w") as errors, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as process:
        try:
            yield process
            assert process.poll() is None, log.read_text()
            process.terminate()
            process.wait(PATIENCE_S)
        finally:
            process.kill()
    imported = imports_in(log.read_text())
    assert not imported, "\n".join(imported)


@contextmanager
def watched_node(folder, node_id, **options):
    """Yield the URL of a new node, which joins unless it is node 1."""
    file = folder / f"{node_id}.toml"
    addresses = {"http": f"127.0.0.1:{free_port()}", "peer": f"127.0.0.1:{free_port()}"}
    values = {"cluster": CLUSTER, "node_id": node_id, "data_dir": str(node_id), **addresses, **options}
    file.write_text(tomli_w.dumps(json.loads(json.dumps(values, default=str))))
    config = load_config(file)
    format_node(config, join=node_id != 1)

    log = folder / f"{node_id}.log"
    with ExitStack() as stack:
        if config.chat_process == "separate":
            arguments = ("statemachine", "--data-dir", config.data_dir)
            stack.enter_context(watched(folder / "machine.log", WATCHED_STATE_MACHINE, *arguments))
        process = stack.enter_context(watched(log, WATCHED_NODE, "node", "--config", file))
        assert process.stdout.readline(), log.read_text()
        yield config.url


@contextmanager
def administrator(folder, url, tls=None):
    """Yield the first user's session, as a client of the library and as one for plain requests."""
    wait_until(lambda: "create the first administrator" in (folder / "1.log").read_text())
    with SyncClient([url], timeout_s=PATIENCE_S, tls=tls) as client:
        client.register("ann", PASSWORD, join_link=(folder / "1/first-administrator").read_text().strip())
        ann = client.log_in("ann", PASSWORD)
        headers = {"Authorization": f"Bearer {ann.token}"}
        options = {"timeout": PATIENCE_S, "trust_env": False, "verify": tls or False}
        with httpx2.Client(base_url=url, headers=headers, **options) as http:
            yield ann, http


def use_chat(ann, http):
    chat = ann.create_chat("tea").chat_id
    with ann.events() as events:
        events.begin()
        ann.send(chat, "@all **tea** at <https://b\u00fccher.example>", files=[("menu.txt", b"oolong")])
        next(events)
    assert ann.parse_markdown(["*tea*"])
    ann.search("tea")

    form = {"Content-Type": "application/x-www-form-urlencoded; charset=koi8-r"}
    assert http.post(ann.make_webhook(chat, "bot").url, content=b"text=%DE%C1%CA", headers=form).is_success
    for path in ("/", "/page/main.js", "/metrics", "/openapi.json", "/v1/cluster/snapshot", "/v1/users/me/export"):
        assert http.get(path).is_success, path
    assert http.post("/v1/users", content="{}".encode("utf-16-le")).is_client_error
    assert http.get("/bug").status_code == 500
    return chat


def add_learner(http, url):
    cluster = http.get("/v1/cluster").json()
    status = http.get(f"{url}/v1/status").json()
    members = [
        {key: node[key] for key in ("node_id", "incarnation", "peer", "url")} for node in (*cluster["members"], status)
    ]
    expected = {"expected_index": cluster["configuration_index"], "expected_term": cluster["configuration_term"]}
    http.post("/v1/cluster/changes", json={**expected, "members": members, "voters": [1]}).raise_for_status()


def call_every_route(ann, http, chat):
    bob = ann.register("bob", PASSWORD).user_id
    for operation in sorted(OPERATIONS, key=lambda one: LAST_ENDPOINTS.get(one.endpoint, 0)):
        assert operation.endpoint in LAST_ENDPOINTS or http.get(f"/v1/chats/{chat}").is_success, operation
        target, body, headers = minimal_request(operation, bob, chat)
        with http.stream(operation.method, target, content=body, headers=headers) as response:
            assert response.status_code != 500, operation


def test_plain_nodes_import_nothing_on_their_event_loops(tmp_path):
    options = {"snapshot_entries": 5, "keep_entries": 0, "user_writes_per_s": 0}
    with (
        watched_node(tmp_path, 1, **options) as url,
        watched_node(tmp_path, 2, **options) as other_url,
        administrator(tmp_path, url) as (ann, http),
    ):
        chat = use_chat(ann, http)
        add_learner(http, other_url)
        with SyncClient([other_url], timeout_s=PATIENCE_S, token=ann.token, follow_leader=False) as follower:
            follower.send(chat, "forwarded")
            assert follower.me().username == "ann"
        call_every_route(ann, http, chat)

    assert "Did you mean" in (tmp_path / "1.log").read_text()
    assert [*tmp_path.glob("2/snapshots/snapshot-*")]


@sampled("separate")
@pytest.mark.parametrize("chat_process", ["none", "child", "separate"])
def test_node_with_all_options_imports_nothing_on_its_event_loop(tmp_path, chat_process):
    certificate, key, ca = files_of_node(tmp_path, 1)
    (tmp_path / "push.pem").write_bytes(PEM)
    with socket.create_server(("127.0.0.1", 0)) as push_service:
        push_service.settimeout(PATIENCE_S)
        origin = f"http://127.0.0.1:{push_service.getsockname()[1]}"
        options = {
            "http_certificate": certificate,
            "http_key": key,
            "peer_certificate": certificate,
            "peer_key": key,
            "peer_ca": ca,
            "push_key_file": "push.pem",
            "push_contact": CONTACT,
            "push_hosts": [origin],
            "state_machine": COUNTER,
            "chat_process": chat_process,
            "snapshot_entries": 5,
            "trace_file": "trace",
            "check_invariants": True,
        }
        tls = ssl.create_default_context(cafile=ca)
        with watched_node(tmp_path, 1, **options) as url, administrator(tmp_path, url, tls) as (ann, http):
            chat = use_chat(ann, http)
            assert ann.command({"add": 2, "to": "cups"}) == ann.query("cups") == 2

            ann.register("bob", PASSWORD)
            bob = ann.log_in("bob", PASSWORD)
            bob.join(chat)
            browser = Browser(1)
            bob.subscribe_push(f"{origin}/push", browser.p256dh, browser.auth)
            ann.send(chat, "@bob *tea*")
            with push_service.accept()[0] as connection:
                assert connection.recv(65536).startswith(b"POST /push ")
                connection.sendall(b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n")
                wait_until(lambda: 'requests_accepted_total{group="0"} 1' in http.get("/metrics").text)
