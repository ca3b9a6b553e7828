"""Certificate files: what is accepted, and how errors are reported."""

import datetime

import pytest

from telegraft.impl.transport.tls.certificates import CertificateFiles, for_clients, for_peers
from telegraft.impl.transport.tls.chain import read_chain
from telegraft.impl.transport.tls.errors import CertificateUnusable
from telegraft.impl.transport.tls.tests.authority import CLUSTER, YESTERDAY, files, files_of_node

NAME = f"node-1.{CLUSTER}.telegraft"


def test_key_and_certificate_may_be_one_file(tmp_path):
    made = files_of_node(tmp_path, 1)
    both = tmp_path / "both.pem"
    both.write_bytes(made.certificate.read_bytes() + made.key.read_bytes())
    assert for_peers(CertificateFiles(both, None, made.ca), NAME)


@pytest.mark.parametrize(
    ("made", "words"),
    [
        ({"expires": YESTERDAY}, "node.pem cannot be used with peers: certificate has expired."),
        ({"trusts": "theirs"}, "node.pem cannot be used with peers: unable to get local issuer certificate."),
    ],
)
def test_a_certificate_that_the_peers_would_refuse_is_refused_by_its_own_node(tmp_path, made, words):
    with pytest.raises(CertificateUnusable, match=words):
        for_peers(files_of_node(tmp_path, 1, **made), NAME)


def test_a_certificate_is_for_one_node(tmp_path):
    with pytest.raises(CertificateUnusable, match=f"not valid for '{NAME}'"):
        for_peers(files_of_node(tmp_path, 2), NAME)
    with pytest.raises(CertificateUnusable, match=r"it is for \*\.tea\.telegraft\. .* issued for node-1\.tea"):
        for_peers(files(tmp_path, "*.tea.telegraft"), NAME)


def test_files_that_cannot_be_used_are_named(tmp_path):
    made = files_of_node(tmp_path, 1)
    other = files_of_node(tmp_path, 2)
    absent = tmp_path / "absent.pem"
    for unusable, words in (
        (CertificateFiles(absent, made.key), f"{absent} cannot be read: No such file"),
        (CertificateFiles(made.certificate, absent), f"{absent} cannot be read: No such file"),
        (CertificateFiles(made.certificate, made.key, absent), f"{absent} cannot be read: No such file"),
        (CertificateFiles(made.certificate, other.key), f"{made.certificate} with the key {other.key} cannot be used"),
        (CertificateFiles(made.certificate), f"{made.certificate} cannot be used as PEM files"),
    ):
        with pytest.raises(CertificateUnusable, match=words):
            for_clients(unusable)


ENCRYPTED = """-----BEGIN EC PRIVATE KEY-----
Proc-Type: 4,ENCRYPTED
DEK-Info: AES-128-CBC,00000000000000000000000000000000

AAAA
-----END EC PRIVATE KEY-----
"""


def test_an_encrypted_key_never_prompts_for_a_password(tmp_path):
    made = files_of_node(tmp_path, 1)
    made.key.write_text(ENCRYPTED)
    with pytest.raises(CertificateUnusable, match=f"the key in {made.key} is encrypted"):
        for_clients(made)


def test_certificate_expiry_is_parsed_in_both_time_formats(tmp_path):
    for year in (2049, 2050):  # from then on the year has four digits
        end = datetime.datetime(year, 2, 3, 4, 5, 6, tzinfo=datetime.UTC)
        assert read_chain(files_of_node(tmp_path, 1, expires=end).certificate)[0].end == end
    (tmp_path / "other.pem").write_text("no certificate")
    assert read_chain(tmp_path / "other.pem") == read_chain(tmp_path / "none.pem") == []
