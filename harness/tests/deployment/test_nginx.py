"""The shipped nginx configuration: retries, streams, WebSockets and client addresses."""

import json
import socket
import ssl
import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import permutations

import httpx2
import pytest
import trio

from telegraft.harness.chat.workloads.websocket_client import Socket
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.nginx import PUBLIC_NAME, Nodes, certify, nginx
from telegraft.harness.tests.deployment.programs import program
from telegraft.impl.client.errors import OutcomeUnknown
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.http.limits import BATCH_MAX_BYTES, LOGIN_LIMIT_PER_ADDRESS

pytestmark = pytest.mark.external

PASSWORD = "kq7 zebra wolke 91"


class FakeNode(BaseHTTPRequestHandler):
    """Records each request, and responds unless the path is /crash. An unready node only answers 503."""

    protocol_version = "HTTP/1.1"

    def handle_any(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if not self.server.is_ready:
            self.send_error(503)
            return
        self.server.requests.append((self.command, self.path, body))
        self.close_connection = self.path == "/crash"
        if not self.close_connection:
            self.send_response(504 if self.path == "/unknown" else 200)
            self.send_header("Content-Length", "0")
            self.end_headers()


for method in ("GET", "PUT", "POST", "DELETE"):
    setattr(FakeNode, f"do_{method}", FakeNode.handle_any)


@contextmanager
def fake_node(port, requests, tls=None, *, is_ready=True):
    with ThreadingHTTPServer(("127.0.0.1", port), FakeNode) as server:
        server.requests = requests
        server.is_ready = is_ready
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def fake_cluster(folder, *, https, dead=0, name=PUBLIC_NAME):
    """Yield nginx and the requests that reach the fake nodes behind it. The first ``dead`` refuse connections."""
    requests, ports, tls = [], free_ports(3), None
    if https:
        certify(folder / "certs", f"1={name}")
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(folder / "certs" / "node-1.pem")
    with ExitStack() as stack:
        for port in ports[dead:]:
            stack.enter_context(fake_node(port, requests, tls))
        addresses = [f"127.0.0.1:{port}" for port in ports]
        yield stack.enter_context(nginx(folder, addresses, folder / "certs" / "ca.pem" if https else None)), requests


@pytest.fixture(params=[False, True], ids=["http", "https"])
def https(request):
    return request.param


@pytest.mark.parametrize(
    ("method", "dead", "earlier"), [("PUT", 0, 0), ("PUT", 0, 3), ("PUT", 1, 0), ("DELETE", 0, 0), ("POST", 0, 3)]
)
def test_a_request_that_reached_a_node_is_not_repeated(method, dead, earlier, https, tmp_path):
    """After ``earlier`` requests, nginx reuses a connection."""
    with fake_cluster(tmp_path, https=https, dead=dead) as (proxy, requests), proxy.client() as client:
        for _ in range(earlier):
            client.get("/")
        response = client.request(method, "/crash", content=b"{}")
        assert requests[earlier:] == [(method, "/crash", b"{}")]
        assert (response.status_code, response.json()["status"]) == (502, 502)


@pytest.mark.parametrize("method", ["GET", "PUT", "POST"])
def test_a_request_passes_dead_nodes_unchanged(method, https, tmp_path):
    path, body = "/v1/chats/1/messages/a%2Fb%20c?d=%26", b"x" * BATCH_MAX_BYTES
    with fake_cluster(tmp_path, https=https, dead=2) as (proxy, requests), proxy.client() as client:
        assert client.request(method, path, content=body).status_code == 200
        assert requests == [(method, path, body)]


@contextmanager
def client_of(folder, states):
    """Yield a client of nginx in front of nodes that are ready, unready or dead, and the requests of the ready ones."""
    ports = free_ports(3)
    requests = []
    with ExitStack() as stack:
        for port, state in zip(ports, states, strict=True):
            if state != "dead":
                stack.enter_context(fake_node(port, requests, is_ready=state == "ready"))
        proxy = stack.enter_context(nginx(folder, [f"127.0.0.1:{port}" for port in ports]))
        yield stack.enter_context(proxy.client()), requests


@pytest.mark.parametrize("second", ["ready", "unready", "dead"])
def test_requests_pass_an_unready_node_and_are_executed_once(second, tmp_path):
    with client_of(tmp_path, ["unready", second, "ready"]) as (client, requests):
        assert [client.post("/", content=b"{}").status_code for _ in range(6)] == [200] * 6
        assert requests == [("POST", "/", b"{}")] * 6


@pytest.mark.parametrize(("path", "status"), [("/crash", 502), ("/unknown", 504)])
def test_unknown_outcome_after_an_unready_node_is_not_repeated(path, status, tmp_path):
    with client_of(tmp_path, ["unready", "ready", "ready"]) as (client, requests):
        assert (client.put(path).status_code, len(requests)) == (status, 1)


@pytest.mark.parametrize("states", [("unready",) * 3, *sorted({*permutations(["unready", "dead", "dead"])})])
def test_client_gets_the_503_if_no_node_is_ready(states, tmp_path):
    with client_of(tmp_path, states) as (client, _):
        assert [client.put("/").status_code for _ in range(6)] == [503] * 6


def test_node_with_a_mismatched_certificate_gets_no_request(tmp_path):
    with fake_cluster(tmp_path, https=True, name="other.example.org") as (proxy, requests), proxy.client() as client:
        assert (client.get("/").status_code, requests) == (502, [])


def test_the_python_client_reports_an_unknown_outcome_after_a_502(tmp_path):
    with (
        fake_cluster(tmp_path, https=False, dead=3) as (proxy, _),
        SyncClient([proxy.url], tls=proxy.tls, timeout_s=1) as client,
        pytest.raises(OutcomeUnknown, match="The proxy got no response"),
    ):
        client.create_user("ann")


@pytest.fixture
def cluster(https, tmp_path):
    program("nginx")  # skips the test before the nodes start
    with Nodes(tmp_path, https=https).run() as nodes, nginx(tmp_path, nodes.addresses, nodes.ca) as proxy:
        nodes.open_registration()
        yield nodes, proxy


async def send_over_socket(proxy, token, chat, text):
    async with await trio.open_ssl_over_tcp_stream("127.0.0.1", proxy.port, ssl_context=proxy.tls) as stream:
        websocket = Socket(stream)
        await websocket.open(0, token=token)
        await websocket.send_json({"messages": [{"chat_id": str(chat), "txn_id": text, "text": text}]})
        return json.loads(await websocket.receive_text())["outcomes"][0]["status"]


def test_requests_streams_and_sockets_work_and_survive_a_dead_node(cluster):
    nodes, proxy = cluster
    with SyncClient([proxy.url], tls=proxy.tls, timeout_s=30) as anyone, proxy.client() as client:
        anyone.create_user("ann", password=PASSWORD)
        ann = anyone.log_in("ann", PASSWORD)
        chat = ann.create_chat("tea").chat_id
        client.headers["Authorization"] = f"Bearer {ann.token}"
        with client.stream("GET", "/v1/events") as events:
            assert trio.run(send_over_socket, proxy, ann.token, chat, "socket") == 201
            assert any('"text":"socket"' in line for line in events.iter_lines())
        assert client.get("/metrics").status_code == 404
        too_large = client.put(f"/v1/chats/{chat}/messages/large", content=b" " * (BATCH_MAX_BYTES + 1))
        assert (too_large.status_code, too_large.json()["status"]) == (413, 413)
        nodes.kill(0)
        ann.send(chat, "after")  # waits for a leader
        texts = [str(number) for number in range(6)]
        responses = [client.put(f"/v1/chats/{chat}/messages/{text}", json={"text": text}) for text in texts]
        assert [response.status_code for response in responses] == [201] * 6
        assert [one.text for one in ann.read(chat).items if one.kind == "text"] == ["socket", "after", *texts]


def test_whole_files_pass_a_dead_node_and_their_names_are_not_logged(cluster, tmp_path):
    nodes, proxy = cluster
    data = bytes(range(256)) * 5000
    with SyncClient([proxy.url], tls=proxy.tls, timeout_s=30) as anyone, proxy.client() as client:
        anyone.create_user("ann", password=PASSWORD)
        ann = anyone.log_in("ann", PASSWORD)
        chat = f"/v1/chats/{ann.create_chat('tea').chat_id}"
        client.headers["Authorization"] = f"Bearer {ann.token}"
        nodes.kill(0)
        for sent in [client.put(f"{chat}/uploads/salaries?send=true", content=data) for _ in range(3)]:
            assert client.get(f"{chat}/files/{sent.json()['file_id']}").content == data

        file_id = client.post(f"{chat}/files", json={"name": "a", "size": len(data)}).json()["file_id"]
        assert client.put(f"{chat}/files/{file_id}/chunks/0", content=data).status_code == 200

        assert client.put(f"{chat}/uploads/salaries", content=data * 9).json()["type"].endswith("file-too-large")
        assert client.put("/v1/chats/1/uploads/salaries", content=data * 8).json()["reason"] == "unknown-chat"
    assert not [log for log in tmp_path.glob("*.log") if "salaries" in log.read_text()]


def test_one_client_cannot_use_up_the_logins_of_others(cluster):
    nodes, proxy = cluster

    def register(client, number):
        body = {"username": "ann", "password": "password123"}  # counted, then rejected without hashing
        return client.post("/v1/users", json=body, headers={"X-Forwarded-For": f"192.0.2.{number}"}).status_code

    with proxy.client("127.0.0.2") as one, proxy.client("127.0.0.3") as other:
        assert 429 in [register(one, number) for number in range(5 * LOGIN_LIMIT_PER_ADDRESS[0])]
        assert {register(other, 0) for _ in range(5 * len(nodes.urls))} == {422}


def test_a_node_does_not_limit_the_connections_of_the_proxy_itself(tmp_path):
    with Nodes(tmp_path).run() as nodes, ExitStack() as connections:
        host, port = nodes.addresses[0].split(":")
        for _ in range(5):
            connections.enter_context(socket.create_connection((host, int(port))))
        metrics = httpx2.get(f"{nodes.urls[0]}/metrics", trust_env=False, timeout=30).text.splitlines()
    [line] = [line for line in metrics if line.startswith("telegraft_http_address_open_connections")]
    assert float(line.split()[1]) == 0


@pytest.mark.parametrize("last", range(3))
def test_requests_succeed_when_every_node_has_failed_recently(last, tmp_path):
    """All three nodes have failed within ``fail_timeout``, but only the last one is still down."""
    ports, requests = free_ports(3), []
    with nginx(tmp_path, [f"127.0.0.1:{port}" for port in ports]) as proxy, proxy.client() as client:
        assert client.get("/").status_code == 502
        del ports[last]
        with fake_node(ports[0], requests), fake_node(ports[1], requests):
            assert [client.put("/").status_code for _ in range(6)] == [200] * 6
        assert len(requests) == 6
