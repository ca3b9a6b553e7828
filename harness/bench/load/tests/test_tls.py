"""A load on a node that uses TLS, in a cluster that requires login."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio
from typer.testing import CliRunner

from telegraft.harness.bench.cli import bench_app
from telegraft.harness.bench.load import workloads
from telegraft.harness.bench.load.results import Load
from telegraft.harness.bench.load.runner import (
    run_loads,
)
from telegraft.harness.bench.load.systems import telegraft_system
from telegraft.harness.bench.load.tls import TlsSocket
from telegraft.harness.chat.cluster import prepare_direct
from telegraft.impl.cli.cluster.dev_cluster import node_command
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.connections import CA_VARIABLE
from telegraft.impl.transport.tls.tests.authority import files

PASSWORD = "correct horse battery"


async def ask_for_sessions(url):
    """Create the first administrator, which makes login required, and return a token."""
    async with Client([url]) as client:
        ann = await client.create_user("ann", password=PASSWORD)
        await client.as_user(ann.user_id).set_administrator(ann.user_id)
        return (await client.log_in("ann", PASSWORD)).token


@pytest.fixture
def url(tmp_path, monkeypatch):
    made = files(tmp_path / "certificates", "127.0.0.1")
    monkeypatch.setenv(CA_VARIABLE, str(made.ca))
    options = {"http_certificate": str(made.certificate), "http_key": str(made.key)}
    cluster = prepare_direct(tmp_path, nodes=1, name="secured", options=options)
    for node in cluster.nodes.values():
        node.command = node_command(node.config_path)
    try:
        trio.run(cluster.start)
        (plain,) = cluster.client_urls().values()
        yield plain.replace("http:", "https:")
    finally:
        trio.run(cluster.stop)
        cluster.kill_now()


@pytest.mark.long
def test_a_load_registers_logs_in_and_uses_tls(url, monkeypatch):
    monkeypatch.setattr(workloads, "CHATS", 10)
    monkeypatch.setenv("TELEGRAFT_TOKEN", trio.run(ask_for_sessions, url))
    loads = [Load("send", 2), Load("original", 2), Load("listen-to-many", 3), Load("send-beside-log-ins", 1)]
    loads = run_loads([telegraft_system([url], loads)], loads, seconds=0.2, warm_up_s=0.0, rounds=1)
    for _, run in loads:
        assert (run.errors, run.per_s > 0, run.nodes[0].memory_mb > 10) == ({}, True, True)
        assert bool(run.log_ins_ms) is (run.step.workload == "send-beside-log-ins")
    monkeypatch.delenv(CA_VARIABLE)
    refused = CliRunner().invoke(bench_app, ["load", "--cluster", url])
    assert (refused.exit_code, "certificate was rejected" in refused.output) == (1, True)


def test_tls_socket_reads_all_records_at_once_and_resumes_a_partial_write(tmp_path):
    made = files(tmp_path / "certificates", "127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(made.certificate, made.key)
    near, far = socket.socketpair()
    with ThreadPoolExecutor(1) as pool:
        accepted = pool.submit(context.wrap_socket, far, server_side=True)
        trusting = ssl.create_default_context(cafile=made.ca)
        with TlsSocket(near, trusting, "127.0.0.1") as client, accepted.result() as server:
            client.setblocking(False)
            with pytest.raises(BlockingIOError):  # session tickets are no data, and not the end
                client.recv(4096)
            server.sendall(b"one")
            server.sendall(b"two")
            assert client.recv(4096) == b"onetwo"

            large = bytes(range(256)) * 8192
            assert client.send(large) == 0
            client.setblocking(True)
            pool.submit(client.sendall, large + b"more")
            with server.makefile("rb") as received:
                assert received.read(len(large) + 4) == large + b"more"
            server.close()
            assert client.recv(4096) == b""
