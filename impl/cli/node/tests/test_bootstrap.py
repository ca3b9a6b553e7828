"""``telegraft node --bootstrap`` formats an initial member only if no earlier directory of the node can have voted."""

from random import Random

import msgspec
import pytest
import trio

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.cli.node import bootstrap
from telegraft.impl.cli.node.bootstrap import awaited_members, format_if_empty, reason_to_join
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.runtime.config import NodeConfig, parse_address
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import LogDamaged, OrphanedNodeFiles, QuarantineInterrupted
from telegraft.impl.storage.identity import IDENTITY_DRAFT, IDENTITY_FILE, read_identity_file
from telegraft.impl.storage.peer_pins import Pin
from telegraft.impl.transport.framing import WIRE_VERSION, Hello
from telegraft.impl.transport.tcp import Identity, TcpNetwork


@pytest.fixture(autouse=True)
def no_listening(monkeypatch):
    monkeypatch.setattr(bootstrap, "LISTEN_S", 0.0)


def configs(folder, count=3):
    peers = {node_id: f"127.0.0.1:{port}" for node_id, port in enumerate(free_ports(count), 1)}
    return [
        NodeConfig(cluster="tea", node_id=n, data_dir=folder / str(n), http="127.0.0.1:1", peer=peer, peers=peers)
        for n, peer in peers.items()
    ]


def empty(source, **fields):
    return msgspec.structs.replace(Hello(WIRE_VERSION, "tea", source, 1, "", expects=1), **fields)


def running(source, knows=(), **fields):
    pins = tuple(Pin(node_id, 1, "id") for node_id in (source, *knows))
    return empty(source, **{"incarnation": 1, "directory_id": "id", "pins": pins} | fields)


@pytest.mark.parametrize(
    ("answers", "decision"),
    [
        pytest.param([empty(2), empty(3)], "initial", id="all are new"),
        pytest.param([running(2), empty(3)], "initial", id="one was faster"),
        pytest.param([running(2, [3]), running(3, [2])], "initial", id="the others began without this node"),
        pytest.param([], [2, 3], id="the others are down"),
        pytest.param([empty(2)], [3], id="two lost, and the survivor down"),
        pytest.param([running(2)], [3], id="the only witness may be down"),
        pytest.param([empty(2), running(3, [2])], [2], id="the only witness may be lost"),
        pytest.param([empty(2, expects=0), empty(3, expects=0)], [2, 3], id="an extra replica at the first start"),
        pytest.param([running(2), running(4, incarnation=77, expects=0)], [3], id="an extra replica was faster"),
        pytest.param([running(2, [1])], "join", id="lost"),
        pytest.param([running(4, configuration_index=9)], "join", id="a later member has never met it"),
        pytest.param([running(4, [1])], "join", id="known to a later member"),
        pytest.param([running(2, expects=0)], "join", id="an extra replica"),
        pytest.param([running(2, incarnation=77), running(3)], "join", id="a peer was replaced or restored"),
        pytest.param([running(2, configuration_index=9), running(3)], "join", id="the membership has changed"),
    ],
)
def test_bootstrap_decision_follows_the_answers_of_peers(tmp_path, answers, decision):
    config = configs(tmp_path)[0]
    joins = any(reason_to_join(config, hello) for hello in answers)
    awaited = awaited_members(config, {hello.source: hello for hello in answers})
    assert ("join" if joins else awaited or "initial") == decision


async def test_new_nodes_agree_over_the_network(tmp_path):
    reasons = {}

    async def ask(config):
        while len(reasons) < 2:  # a real node also keeps answering after it has decided
            reasons[config.node_id] = await bootstrap.ask_peers(config)
        nursery.cancel_scope.cancel()

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            for config in configs(tmp_path, 2):
                nursery.start_soon(ask, config)
    assert reasons == {1: "", 2: ""}


async def test_an_added_node_without_peers_forms_no_cluster_of_its_own(tmp_path):
    config = configs(tmp_path, 4)[3].model_copy(update={"peers": {}})
    await format_if_empty(config)
    assert read_identity_file(RealDisk(), config.data_dir).identity.incarnation != 1


async def test_sole_initial_member_detects_nodes_that_were_added_later(tmp_path, monkeypatch):
    monkeypatch.setattr(bootstrap, "LISTEN_S", 60.0)
    first, added = configs(tmp_path, 2)
    member = TcpNetwork(
        Identity("tea", 2, ""),
        parse_address(added.peer),
        {1: parse_address(first.peer)},
        deliver=None,
        on_loss=lambda _: None,
        random=Random(1),
        introduce=lambda _: running(2, [1], incarnation=77),
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(member.run)
        await trio.sleep(0.2)  # its attempts to connect become less frequent
        reason = await bootstrap.ask_peers(first.model_copy(update={"peers": {}}))
        nursery.cancel_scope.cancel()
    assert "node 2 knows an earlier data directory" in reason


async def test_formatting_is_finished_after_a_crash_and_never_repeated(tmp_path):
    (config,) = configs(tmp_path, 1)
    (config.data_dir / "lost+found").mkdir(parents=True)
    await format_if_empty(config)
    (config.data_dir / IDENTITY_FILE).rename(config.data_dir / IDENTITY_DRAFT)  # the state before the last step
    await format_if_empty(config)
    first = read_identity_file(RealDisk(), config.data_dir)
    await format_if_empty(config)
    assert first.identity.incarnation == 1
    assert read_identity_file(RealDisk(), config.data_dir) == first


@pytest.mark.parametrize(("name", "error"), [("chat.db", OrphanedNodeFiles), ("damaged-1", QuarantineInterrupted)])
async def test_the_remains_of_a_node_are_not_formatted(tmp_path, name, error):
    (config,) = configs(tmp_path, 1)
    (config.data_dir / name).mkdir(parents=True)
    with pytest.raises(error):
        await format_if_empty(config)
    assert [path.name for path in config.data_dir.iterdir()] == [name]


async def test_a_log_without_its_identity_is_not_formatted(tmp_path):
    (config,) = configs(tmp_path, 1)
    format_node(config, join=False)
    (config.data_dir / IDENTITY_FILE).unlink()
    with pytest.raises(LogDamaged):
        await format_if_empty(config)
