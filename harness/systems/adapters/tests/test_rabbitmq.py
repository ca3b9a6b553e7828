"""The RabbitMQ adapter: duplicate deliveries, startup order and listen addresses."""

import json
import subprocess
import sys
from types import SimpleNamespace

import httpx2
import pytest

from telegraft.harness.systems import NotDone
from telegraft.harness.systems.adapters import rabbitmq
from telegraft.harness.systems.adapters.rabbitmq import RabbitMQ
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.scripted_system import PATIENCE_S


class FakeQueue:
    """A connection of py-amqp with its channel, and one queue. ``calls`` has what was asked, in order."""

    def __init__(self, *values):
        self.values, self.calls, self.breaks_at = list(values), [], ""

    def channel(self, number):
        return self

    def _called(self, name):
        self.calls.append(name)
        if name == self.breaks_at:
            raise ConnectionResetError(name)

    def queue_declare(self, queue, **options):
        assert options == {"durable": True, "auto_delete": False, "arguments": {"x-queue-type": "quorum"}}

    def basic_get(self, queue, no_ack):
        self._called("get and forget" if no_ack else "get")
        return SimpleNamespace(body=str(self.values.pop(0)), delivery_tag=1) if self.values else None

    def basic_ack(self, tag):
        self._called("ack")


def test_a_message_that_rabbitmq_delivers_twice_is_taken_once():
    system, queue = RabbitMQ(), FakeQueue(5, 5, 6)
    queue.breaks_at = "ack"
    assert system.ask(queue, "dequeue", "0-1", None) == 5  # it has the value, whatever becomes of the acknowledgement
    queue.breaks_at = ""
    assert system.ask(queue, "dequeue", "0-1", None) == 6
    assert queue.calls == ["get", "ack"] * 3
    queue.breaks_at = "get"
    with pytest.raises(NotDone, match="get"):
        system.ask(queue, "dequeue", "0-1", None)
    careless = FakeQueue(7)
    assert RabbitMQ("", {"auto-ack": "true"}).ask(careless, "dequeue", "0-1", None) == 7
    assert careless.calls == ["get and forget"]


@pytest.mark.long
async def test_a_queue_of_rabbitmq_counts_as_empty_when_no_message_can_come_back(monkeypatch, tmp_path):
    clock_s, unacknowledged, system = [0.0], [0], RabbitMQ()

    async def told(http, site, what):
        if what.startswith("queues"):
            return [{"online": ["n1", "n2", "n3"], "messages_unacknowledged": unacknowledged[0]}]
        return [{"running": True}] * 3

    monkeypatch.setattr(rabbitmq, "_get_json", told)
    monkeypatch.setattr(rabbitmq, "monotonic", lambda: clock_s[0])
    sites = {node: Site(node, tmp_path, {"client": 1}, {}) for node in (1, 2, 3)}
    assert await system.is_healthy(sites)
    system.set_up(sites)
    for clock_s[0], unacknowledged[0], is_healthy in (
        (100, 0, False),
        (103, 1, False),
        (105, 0, False),
        (110, 0, True),
    ):
        with pytest.raises(NotDone, match="may come back"):
            system.ask(FakeQueue(), "dequeue", "0-1", None)
        assert await system.is_healthy(sites) == is_healthy
    assert system.ask(FakeQueue(), "dequeue", "0-1", None) is None


@pytest.mark.long
async def test_a_node_of_rabbitmq_starts_when_the_one_before_it_serves(monkeypatch, tmp_path):
    serving = set()

    async def told(http, site, what):
        if site.node not in serving:
            raise httpx2.ConnectError("refused")
        return [{"running": node in serving} for node in sites]

    monkeypatch.setattr(rabbitmq, "_get_json", told)
    sites = {node: Site(node, tmp_path / str(node), {"client": 1}, {}) for node in (1, 2, 3)}
    for site in sites.values():
        site.directory.mkdir()
    for node in sites:
        with pytest.raises(httpx2.ConnectError):
            await RabbitMQ().is_healthy(sites)
        assert {int(path.parent.name) for path in tmp_path.glob(f"*/{rabbitmq.MAY_START}")} == serving | {node}
        serving.add(node)


def test_nodes_of_rabbitmq_listen_on_loopback_and_reach_others_through_the_harness(tmp_path):
    ports = ("client", "distribution", "status")
    sites = {
        node: Site(
            node, tmp_path, {port: 1000 * node + n for n, port in enumerate(ports)}, {"distribution": 9000 + node}
        )
        for node in (1, 2)
    }
    for site in sites.values():
        site.sites = sites
    ((*_, script),) = RabbitMQ().commands(sites[2])
    assert script.index(f"until [ -e {rabbitmq.MAY_START} ]") < script.index("exec ")
    assert "inet_dist_use_interface {127,0,0,1}" in script
    assert "-start_epmd false -epmd_module tested_ports" in script
    assert "'ERL_FLAGS=-start_epmd false' ERL_EPMD_ADDRESS=127.0.0.1" in script  # for what the nodes start
    configuration = (tmp_path / "rabbitmq.conf").read_text()
    assert "listeners.tcp.1 = 127.0.0.1:2000\n" in configuration
    assert "management.tcp.ip = 127.0.0.1\n" in configuration
    assert 'port("n1") -> 9001;\nport("n2") -> 9002.' in (tmp_path / "tested_ports.erl").read_text()


@pytest.mark.external
@pytest.mark.skipif(bool(RabbitMQ().missing()), reason=RabbitMQ().missing())
def test_short_rabbitmq_run_gives_the_expected_verdict(tmp_path):
    options = ["--system", "rabbitmq", "--faults", "none", "--duration", "3", "--out", str(tmp_path), "--no-report"]
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "harness", "run", "--json", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    record = json.loads(done.stdout)
    assert (record["verdict"], record["adapter"]["works"]) == ("valid", True), record
