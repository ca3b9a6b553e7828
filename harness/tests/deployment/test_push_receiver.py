"""Three real nodes push to web-push-testing, which verifies and decrypts with other libraries than ours."""

import json
from pathlib import Path

import httpx2
import pytest

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.nginx import TELEGRAFT, Nodes, is_listening, running, wait_until
from telegraft.harness.tests.deployment.programs import output_of, program
from telegraft.impl.client.sync import SyncClient

pytestmark = pytest.mark.external

PASSWORD = "kq7 zebra wolke 91"

# The package's own command listens on all interfaces.
RECEIVER = """
const [, source, port] = process.argv;
const model = new (require(`${source}/PushApiModel.js`).PushApiModel)();
const server = new (require(`${source}/server.js`))(model, Number(port));
model.notifyUrl = `http://127.0.0.1:${port}/notify/`;
server.setRequestHandlers();
server._app.listen(Number(port), "127.0.0.1");
"""


@pytest.fixture
def receiver(tmp_path):
    source = Path(program("web-push-testing")).resolve().parents[1]
    (port,) = free_ports(1)
    with running([program("node"), "-e", RECEIVER, source, str(port)], tmp_path / "receiver.log"):
        wait_until(lambda: is_listening(port))
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def nodes(tmp_path, monkeypatch, receiver):
    output_of(*TELEGRAFT, "push-key", tmp_path / "push.pem")
    monkeypatch.setenv("TELEGRAFT_PUSH_KEY_FILE", str(tmp_path / "push.pem"))
    monkeypatch.setenv("TELEGRAFT_PUSH_CONTACT", "mailto:ops@example.org")
    monkeypatch.setenv("TELEGRAFT_PUSH_HOSTS", json.dumps([receiver]))
    with Nodes(tmp_path).run() as nodes:
        nodes.open_registration()
        yield nodes


def test_pushes_continue_after_a_leader_kill_until_the_subscription_expires(tmp_path, receiver, nodes):
    with SyncClient(nodes.urls, timeout_s=30) as anyone, httpx2.Client(trust_env=False, timeout=30) as http:
        anyone.create_user("ann", password=PASSWORD)
        bob = anyone.create_user("bob", password=PASSWORD).user_id
        ann = anyone.log_in("ann", PASSWORD)
        chat = ann.open_direct(bob).chat_id

        follower = nodes.urls[ann.status().leader_id % 3]
        with SyncClient([follower], timeout_s=30) as client:
            as_bob = client.log_in("bob", PASSWORD)
            options = {"applicationServerKey": as_bob.push_server_key()}
            subscription = http.post(f"{receiver}/subscribe", json=options).json()["data"]
            as_bob.subscribe_push(subscription["endpoint"], **subscription["keys"])
        browser = subscription["clientHash"]

        def bodies():
            received = http.post(f"{receiver}/get-notifications", json={"clientHash": browser}).json()
            return [json.loads(message)["body"] for message in received["data"]["messages"]]

        ann.send(chat, "\u8336" * 2000)
        wait_until(bodies)
        assert bodies()[0].startswith("\u8336" * 500)

        leader = ann.status().leader_id - 1
        ann.send(chat, "just before the kill")
        nodes.kill(leader)
        wait_until(lambda: bodies()[1:] == ["just before the kill"])

        http.post(f"{receiver}/expire-subscription/{browser}").raise_for_status()
        ann.send(chat, "too late")
        survivors = [url for url in nodes.urls if url != nodes.urls[leader]]
        dropped = 'telegraft_push_subscriptions_dropped_total{group="0"} 1'
        wait_until(lambda: any(dropped in http.get(f"{url}/metrics").text for url in survivors))

    logs = "".join(file.read_text() for file in tmp_path.glob("?.log"))
    assert [text for text in (browser, *subscription["keys"].values(), "Traceback") if text in logs] == []
