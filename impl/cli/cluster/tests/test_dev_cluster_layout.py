"""The directories of ``telegraft cluster up`` are created once and never bootstrapped again."""

import shutil
import socket
from contextlib import closing

import pytest

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.cli.cluster import dev_cluster_layout
from telegraft.impl.cli.cluster.dev_cluster_layout import (
    ClusterError,
    bootstrap,
    ephemeral_port_warning,
    initial_members,
    lost_data_advice,
    node_folder,
    resume,
    trust_user_header,
)
from telegraft.impl.cli.node.node_process import https
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.identity import read_identity
from telegraft.impl.transport.peer_tls import peer_security


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    monkeypatch.setattr(dev_cluster_layout, "check_ports", lambda *_: None)
    bootstrap(tmp_path / "cluster", 3, 8101, 9101)
    return tmp_path / "cluster"


@pytest.mark.long
def test_a_new_cluster_is_bootstrapped_completely(data_dir):
    configs = resume(data_dir, 3, None, None)
    assert [(config.node_id, config.http, config.peer) for config in configs.values()] == [
        (node_id, f"127.0.0.1:{8100 + node_id}", f"127.0.0.1:{9100 + node_id}") for node_id in (1, 2, 3)
    ]
    for node_id, config in configs.items():
        identity = read_identity(RealDisk(), config.data_dir)
        assert identity is not None
        assert identity.node_id == node_id
        assert lost_data_advice(node_id, configs) == ""


@pytest.mark.long
def test_a_cluster_with_tls_has_certificates_that_its_nodes_can_use(tmp_path, monkeypatch):
    """Also if a first start was interrupted when only they were there."""
    monkeypatch.setattr(dev_cluster_layout, "check_ports", lambda *_: None)
    for _ in range(2):
        bootstrap(tmp_path, 2, 8101, 9101, tls=True)
        for config in resume(tmp_path, 2, None, None).values():
            assert peer_security(config)
            assert https(config)
            assert config.url == f"https://{config.http}"
            shutil.rmtree(tmp_path / f"node-{config.node_id}")


@pytest.mark.long
@pytest.mark.parametrize("emptied", [False, True])
def test_an_initial_member_that_has_lost_its_data_is_not_bootstrapped_again(data_dir, *, emptied):
    shutil.rmtree(data_dir / "node-1" / "data")
    if emptied:
        (data_dir / "node-1" / "data").mkdir()
    configs = resume(data_dir, 3, None, None)
    words = lost_data_advice(1, configs)
    assert "is gone" in words
    assert "telegraft member remove 1 --cluster http://127.0.0.1:8102" in words
    assert f"telegraft init --join --config {data_dir / 'node-1' / 'node.toml'}" in words
    assert "telegraft member add http://127.0.0.1:8101 --cluster http://127.0.0.1:8102" in words
    assert lost_data_advice(2, configs) == ""
    assert not (data_dir / "node-1" / "data" / "identity").exists()


@pytest.mark.long
@pytest.mark.parametrize(
    ("gone", "nodes", "words"),
    [
        (0, 5, "use --nodes 3"),
        (0, 2, "use --nodes 3"),
        (1, 2, "a folder is missing"),
        (1, 3, "a folder is missing"),
        (3, 3, "use --nodes 2"),
    ],
)
def test_a_cluster_is_started_with_the_folders_that_it_was_bootstrapped_with(data_dir, gone, nodes, words):
    """Two folders that are left of three are no cluster of two: the third would be bootstrapped again beside them."""
    if gone:
        shutil.rmtree(data_dir / f"node-{gone}")
    with pytest.raises(ClusterError, match=words):
        resume(data_dir, nodes, None, None)
    assert len(list(data_dir.iterdir())) == 3 - bool(gone)


@pytest.mark.long
@pytest.mark.parametrize(
    ("http_port", "peer_port", "words"), [(8201, None, "--http-port 8201"), (8101, 9102, "--peer-port 9102")]
)
def test_ports_that_differ_from_the_files_are_refused(data_dir, http_port, peer_port, words):
    resume(data_dir, 3, 8101, 9101)
    with pytest.raises(ClusterError, match=f"{words} is for a new cluster"):
        resume(data_dir, 3, http_port, peer_port)


def test_port_conflict_is_reported_before_files_are_created(tmp_path):
    http_port, peer_port = free_ports(2)
    with closing(socket.socket()) as busy:
        busy.bind(("127.0.0.1", peer_port))
        busy.listen()
        with pytest.raises(ClusterError, match=rf"{peer_port} cannot be used .* in use by .* another --peer-port"):
            bootstrap(tmp_path / "cluster", 1, http_port, peer_port)
    assert not (tmp_path / "cluster").exists()
    bootstrap(tmp_path / "cluster", 1, http_port, peer_port)


def test_ranges_of_ports_that_overlap_are_refused(tmp_path):
    with pytest.raises(ClusterError, match="too close for 9 nodes"):
        bootstrap(tmp_path / "cluster", 9, 64_998, 64_995)
    assert not (tmp_path / "cluster").exists()


@pytest.mark.long
def test_a_port_in_the_range_of_outgoing_connections_is_warned_of(data_dir, monkeypatch):
    configs = resume(data_dir, 3, None, None)
    monkeypatch.setattr(dev_cluster_layout, "ephemeral_ports", lambda: range(32768, 61000))
    assert ephemeral_port_warning(configs) == ""
    monkeypatch.setattr(dev_cluster_layout, "ephemeral_ports", lambda: range(9103, 61000))
    assert ephemeral_port_warning(configs).startswith("port 9103 of node 3 is in the ephemeral")


def test_existing_folders_get_the_trust_unless_they_refuse_it_or_have_a_proxy(data_dir):
    for node_id, line in {1: "", 2: "trust_user_header = false", 3: 'proxies = ["127.0.0.1"]'}.items():
        file = node_folder(data_dir, node_id) / "node.toml"
        file.write_text(file.read_text().replace("trust_user_header = true", line))
    trust_user_header(data_dir, resume(data_dir, 3, None, None))
    assert [config.trust_user_header for config in resume(data_dir, 3, None, None).values()] == [True, False, False]


def test_a_folder_that_cannot_be_read_is_not_taken_for_a_new_cluster(tmp_path):
    assert initial_members(tmp_path / "loop") == []
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(ClusterError, match="loop cannot be read"):
        initial_members(tmp_path / "loop")
