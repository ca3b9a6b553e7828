"""Traffic between nodes that no proxy carries is found and named; unused listeners and a node's own traffic are not."""

import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from telegraft.harness.cluster.network import socket_owners
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.systems.clusters import bypass_detection
from telegraft.harness.systems.clusters.bypass_detection import BypassDetector
from telegraft.harness.systems.system import HOST, Site

NODE = """
import sys
from socket import *
for line in sys.stdin:
    exec(line)
    print(flush=True)
"""


class Nodes:
    """Two nodes, each a shell whose child executes the lines that a test gives it."""

    def __init__(self, stack, folder):
        *ports, self.extra = free_ports(5)
        self.sites = {n: Site(n, Path(), {"peer": ports.pop()}, {"peer": ports.pop()}) for n in (1, 2)}
        command = ["sh", "-c", '"$@"; true', "sh", sys.executable, "-I", "-S", "-c", NODE]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "cwd": folder}
        self.processes = {n: stack.enter_context(subprocess.Popen(command, **pipes)) for n in (1, 2)}
        self.detector = BypassDetector(self.sites, lambda node: [self.processes[node].pid])

    def do(self, node, line):
        process = self.processes[node]
        print(line.replace("PORT", str(self.extra)).replace("HOST", repr(HOST)), file=process.stdin, flush=True)
        assert process.stdout.readline() == "\n"

    def found(self):
        return {str(bypass).replace(str(self.extra), "PORT") for bypass in self.detector.poll()}


@pytest.fixture
def nodes(tmp_path):
    with ExitStack() as stack:
        yield Nodes(stack, tmp_path)


TCP = "s = create_server((HOST, PORT))"
UDP = "s = socket(type=SOCK_DGRAM); s.bind((HOST, PORT))"
UNIX = "s = socket(AF_UNIX); s.bind('peer.sock'); s.listen()"
DIAL = "c = create_connection((HOST, PORT))"
ACCEPT = "a, _ = s.accept()"


@pytest.mark.long
@pytest.mark.parametrize(
    ("listen", "send", "receive", "named"),
    [
        (TCP, DIAL, ACCEPT, "node 2 to node 1 (TCP port PORT)"),
        (TCP, f"{DIAL}; c.close()", f"{ACCEPT}; a.close()", "to node 1 (TCP port PORT)"),
        (
            "s = create_server(('::1', PORT), family=AF_INET6)",
            "c = create_connection(('::1', PORT))",
            ACCEPT,
            "node 2 to node 1 (TCP port PORT)",
        ),
        (UDP, "c = socket(type=SOCK_DGRAM); c.connect((HOST, PORT))", "", "node 2 to node 1 (UDP port PORT)"),
        (UDP, "socket(type=SOCK_DGRAM).sendto(b'x', (HOST, PORT))", "s.recv(1)", "to node 1 (UDP port PORT)"),
        (UNIX, "c = socket(AF_UNIX); c.connect('peer.sock')", ACCEPT, "node 2 to node 1 (Unix socket peer.sock)"),
    ],
)
def test_traffic_outside_the_proxies_is_named(listen, send, receive, named, nodes):
    nodes.do(1, listen)
    assert nodes.found() == set()
    nodes.do(2, send)
    nodes.do(1, receive)
    found = nodes.found()
    assert named in found
    assert found <= {named, "to node 1 (UDP port PORT)"}  # some sandboxes do not tell whether a UDP socket was used


@pytest.mark.long
def test_a_connection_to_a_process_outside_the_nodes_is_named(nodes):
    with socket.create_server((HOST, nodes.extra)):
        nodes.do(2, DIAL)
        assert nodes.found() == {"node 2 to a process outside the nodes (TCP port PORT)"}


@pytest.mark.long
def test_a_connection_to_a_proxy_is_not_a_bypass(nodes):
    for address in (HOST, nodes.sites[1].advertise["peer"]), (nodes.sites[2].host_of(1), nodes.sites[1].bind["peer"]):
        with socket.create_server(address):
            nodes.do(2, f"c = create_connection({address})")
            assert nodes.found() == set()


@pytest.mark.long
def test_connection_of_a_node_to_itself_is_not_a_bypass(nodes):
    nodes.do(1, f"{TCP}; {DIAL}; {ACCEPT}; pair = socketpair()")
    nodes.do(1, "u = socket(type=SOCK_DGRAM); u.bind((HOST, 0)); u.connect(u.getsockname()); u.send(b'x'); u.recv(1)")
    assert nodes.found() == set()
    nodes.do(1, "c.close(); a.close()")
    assert nodes.found() == set()


@pytest.mark.long
def test_the_adapter_may_poll_an_undeclared_admin_port(nodes):
    nodes.do(1, TCP)
    assert nodes.found() == set()
    socket.create_connection((HOST, nodes.extra)).close()
    nodes.do(1, f"{ACCEPT}; a.close()")
    assert nodes.found() == set()


@pytest.mark.long
@pytest.mark.parametrize(("is_node", "named"), [(False, set()), (True, {"to node 1 (TCP port PORT)"})])
async def test_an_admin_tool_may_poll_an_undeclared_port(is_node, named, nodes):
    code = "import socket, sys; socket.create_connection(sys.argv[1].split(':')).close()"
    command = [sys.executable, "-I", "-S", "-c", code, f"{HOST}:{nodes.extra}"]
    nodes.do(1, TCP)
    assert nodes.found() == set()
    if is_node:
        subprocess.run(command, check=True)  # noqa: ASYNC221 (nodes are started in trio's thread)
    else:
        await trio.run_process(command)
    nodes.do(1, f"{ACCEPT}; a.close()")
    assert nodes.found() == named


@pytest.mark.long
def test_a_port_that_was_dialed_before_the_run_is_not_exempt(nodes):
    with socket.socket() as earlier:
        earlier.connect_ex((HOST, nodes.extra))
    nodes.detector = BypassDetector(nodes.sites, lambda node: [nodes.processes[node].pid])
    nodes.do(1, TCP)
    assert nodes.found() == set()
    nodes.do(2, f"{DIAL}; c.close()")
    nodes.do(1, f"{ACCEPT}; a.close()")
    assert nodes.found() == {"to node 1 (TCP port PORT)"}


@pytest.mark.long
def test_name_lookups_are_not_a_bypass(nodes, monkeypatch):
    monkeypatch.setattr(bypass_detection, "DNS_PORT", nodes.extra, raising=False)
    with socket.create_server((HOST, nodes.extra)), socket.socket(type=socket.SOCK_DGRAM) as resolver:
        resolver.bind((HOST, nodes.extra))
        for _ in range(2):  # as musl does it: a new unconnected socket for each lookup
            nodes.do(2, "u = socket(type=SOCK_DGRAM); u.sendto(b'?', (HOST, PORT))")
            resolver.sendto(*resolver.recvfrom(1))
            nodes.do(2, f"u.recv(1); {DIAL}")
            assert nodes.found() == set()


@pytest.mark.parametrize(("far_host", "named"), [("192.0.2.1", 1), ("192.0.2.2", 0)])
def test_a_wildcard_listener_is_not_taken_for_a_remote_host(far_host, named, monkeypatch):
    table = {
        socket_owners.LISTENING: [socket_owners.Endpoint("0.0.0.0", 443, "0.0.0.0", 0, 1)],
        socket_owners.ESTABLISHED: [socket_owners.Endpoint("192.0.2.1", 40000, far_host, 443, 2)],
    }
    monkeypatch.setattr(socket_owners, "tcp_sockets", lambda state: table.get(state, []))
    monkeypatch.setattr(socket_owners, "descriptors", lambda processes: {2: (0, 0)})
    monkeypatch.setattr(socket_owners, "udp_sockets", list)
    assert len(BypassDetector({1: Site(1, Path(), {}, {})}, lambda node: []).poll()) == named


@pytest.mark.long
def test_a_connection_is_named_after_its_listener_has_closed(nodes):
    nodes.do(1, TCP)
    nodes.do(2, DIAL)
    nodes.do(1, f"{ACCEPT}; s.close()")
    assert nodes.found() == {"node 2 to node 1 (TCP port PORT)"}
