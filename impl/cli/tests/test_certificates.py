"""``telegraft certs``: an authority and certificates that nodes and clients accept, and that nobody else can read."""

import pytest

from telegraft.impl.cli import certificates
from telegraft.impl.cli.certificates import Authority
from telegraft.impl.transport.peer_tls import node_name
from telegraft.impl.transport.tls.certificates import CertificateFiles, for_peers, handshake


def mode(file):
    return oct(file.stat().st_mode & 0o777)


def shown_by(folder, node_id, cluster="chat"):
    """What peers and clients see of a node's certificate, if a node can use it."""
    files = CertificateFiles(folder / f"node-{node_id}.pem", None, folder / "ca.pem")
    contexts = for_peers(files, node_name(cluster, node_id))
    return {name for name in ("10.0.0.1", "chat.example.org", "localhost") if accepted(contexts, name)}


def accepted(contexts, name):
    try:
        return bool(handshake(contexts, name))
    except OSError:
        return False


@pytest.mark.long
def test_nodes_get_certificates_for_their_peers_and_for_clients(tmp_path, capsys):
    folder = tmp_path / "certs"
    assert certificates.main(folder, "chat", ["1=10.0.0.1,chat.example.org", "2"], renew=False) == 0
    assert shown_by(folder, 1) == {"10.0.0.1", "chat.example.org", "localhost"}
    assert shown_by(folder, 2) == {"localhost"}
    assert f"{folder}/node-1.pem: certificate and key" in capsys.readouterr().out
    assert [mode(folder / name) for name in ("", "ca.key", "node-1.pem", "ca.pem")] == [
        "0o700",
        "0o600",
        "0o600",
        "0o644",
    ]


def test_another_node_is_certified_by_the_same_authority(tmp_path):
    assert certificates.main(tmp_path, "chat", ["1"], renew=False) == 0
    authority = (tmp_path / "ca.pem").read_bytes()
    assert certificates.main(tmp_path, "chat", ["4"], renew=False) == 0
    assert (tmp_path / "ca.pem").read_bytes() == authority
    assert shown_by(tmp_path, 4) == {"localhost"}


def test_only_the_command_that_creates_a_ca_says_so(tmp_path, capsys):
    for node, is_new in (("1", True), ("2", False)):
        assert certificates.main(tmp_path / "certs", "chat", [node], renew=False) == 0
        assert ("a new CA" in "".join(capsys.readouterr())) == is_new


def test_a_renewed_certificate_has_the_same_names_and_another_key(tmp_path):
    Authority(tmp_path, "chat").certify(1, ["10.0.0.1"])
    before = (tmp_path / "node-1.pem").read_bytes()
    assert certificates.main(tmp_path, "chat", ["1"], renew=True) == 0
    after = (tmp_path / "node-1.pem").read_bytes()
    assert all(
        old != new for old, new in zip(*(text.split(b"-----BEGIN ")[1:] for text in (before, after)), strict=True)
    )
    assert shown_by(tmp_path, 1) == {"10.0.0.1", "localhost"}
    assert mode(tmp_path / "node-1.pem") == "0o600"
    assert sorted(file.name for file in tmp_path.iterdir()) == ["ca.key", "ca.pem", "node-1.pem"]


@pytest.mark.parametrize(
    ("nodes", "renew", "words"),
    [
        (["1"], False, "node-1.pem exists: use --renew to replace it with a new one for the same names"),
        (["2"], True, "node-2.pem does not exist: omit --renew to create it"),
        (["1=10.0.0.1"], True, "a renewed certificate keeps its hosts: write 1"),
        (["0"], False, "'0' is not a valid node: give its id and hosts, as in 1="),
        (["1024"], False, "'1024' is not a valid node"),
        (["chat.example.org"], False, "'chat.example.org' is not a valid node"),
        (["2=käse.example"], False, "'käse.example' is not a valid host"),
        (["2=chat.example.org", "3=chat.example.org:8101"], False, "'chat.example.org:8101' is not a valid host"),
        (["2=https://chat.example.org"], False, "without a scheme, a port or brackets"),
        (["2=[::1]"], False, "'[::1]' is not a valid host"),
        (["2=10.0.0.256"], False, "'10.0.0.256' is not a valid host"),
    ],
)
def test_invalid_certificate_request_is_rejected_and_overwrites_nothing(tmp_path, capsys, nodes, renew, words):
    Authority(tmp_path, "chat").certify(1, [])
    before = {file: file.read_bytes() for file in tmp_path.iterdir()}
    assert certificates.main(tmp_path, "chat", nodes, renew=renew) == 2
    assert words in capsys.readouterr().err
    assert {file: file.read_bytes() for file in tmp_path.iterdir()} == before


@pytest.mark.parametrize("lost", ["ca.pem", "ca.key"])
def test_ca_with_a_missing_file_is_not_regenerated(tmp_path, capsys, lost):
    Authority(tmp_path, "chat")
    (tmp_path / lost).unlink()
    assert certificates.main(tmp_path, "chat", ["1"], renew=False) == 2
    assert f"{lost} is missing from the CA directory" in capsys.readouterr().err
    assert not (tmp_path / lost).exists()


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["My_Chat", "a.b", "-x", "c" * 55, "c" * 63])
def test_a_cluster_name_that_fits_into_a_dns_name_works(tmp_path, cluster):
    assert certificates.main(tmp_path, cluster, ["1"], renew=False) == 0
    assert shown_by(tmp_path, 1, cluster) == {"localhost"}


@pytest.mark.parametrize("cluster", ["chat.", ".chat", "a..b", "c" * 64, "", "my chat", "caf\u00e9", "*", "chat\n"])
def test_any_other_cluster_name_is_refused_before_a_file_is_written(tmp_path, capsys, cluster):
    assert certificates.main(tmp_path / "certs", cluster, ["1"], renew=False) == 2
    assert "cannot be part of a TLS certificate" in capsys.readouterr().err
    assert not (tmp_path / "certs").exists()


def test_renewal_does_not_pretend_to_rename_the_cluster(tmp_path, capsys):
    certificates.main(tmp_path, "chat", ["1"], renew=False)
    assert certificates.main(tmp_path, "other", ["1"], renew=True) == 2
    assert "is not for the cluster 'other'" in capsys.readouterr().err


def test_unusual_host_names_are_accepted(tmp_path):
    assert certificates.main(tmp_path, "chat", ["1=*.example.org,node_1,3com.example,fd00::1"], renew=False) == 0
