"""Expiry covers a certificate's issuers, and a renewal is used only while it is valid."""

import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from structlog.testing import capture_logs

from telegraft.impl.transport.tls import certificates
from telegraft.impl.transport.tls.certificates import CertificateFiles, Certificates, for_clients
from telegraft.impl.transport.tls.chain import read_chain
from telegraft.impl.transport.tls.expiry import Expiry


def in_days(days):
    return datetime.now(UTC) + timedelta(days=days, hours=1)


class Issued:
    def __init__(self, name, days, issuer=None, *, key=None, from_day=-9, has_ids=True):
        self.key = key or Ed25519PrivateKey.generate()
        self.name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        issuer = issuer or self
        builder = x509.CertificateBuilder().subject_name(self.name).issuer_name(issuer.name).serial_number(1)
        builder = builder.public_key(self.key.public_key())
        builder = builder.not_valid_before(in_days(from_day)).not_valid_after(in_days(days))
        if has_ids:
            own = x509.SubjectKeyIdentifier.from_public_key(self.key.public_key())
            issuers = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key())
            builder = builder.add_extension(own, critical=False).add_extension(issuers, critical=False)
        self.pem = builder.sign(issuer.key, None).public_bytes(Encoding.PEM)


def write(folder, chain, trusted=()):
    key = chain[0].key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (folder / "node.pem").write_bytes(key + b"".join(link.pem for link in chain))
    (folder / "ca.pem").write_bytes(b"".join(ca.pem for ca in trusted))
    return CertificateFiles(folder / "node.pem", None, folder / "ca.pem" if trusted else None)


def first_expiry(files):
    expiry = Certificates(files, for_clients).expiry
    return expiry.days(time.time()), expiry.file.name


@pytest.mark.parametrize("has_ids", [(True, True, True), (True, False, True), (False, False, False)])
@pytest.mark.parametrize(
    ("days", "file"), [((5, 60, 90), "ca.pem"), ((90, 5, 60), "node.pem"), ((90, 60, 5), "node.pem")]
)
def test_earliest_expiry_in_the_chain_counts(days, file, has_ids, tmp_path):
    root = Issued("root", days[0], has_ids=has_ids[0])
    intermediate = Issued("intermediate", days[1], root, has_ids=has_ids[1])
    leaf = Issued("node", days[2], intermediate, has_ids=has_ids[2])
    unrelated = Issued("unrelated", 1)
    assert first_expiry(write(tmp_path, [leaf, intermediate, unrelated], [unrelated, root])) == (5, file)


def test_only_the_issuing_ca_counts_during_a_rotation(tmp_path):
    old = Issued("root", 5)
    new = Issued("root", 900)
    extended = Issued("root", 70, key=old.key)
    assert first_expiry(write(tmp_path, [Issued("node", 90, old)], [old, new])) == (5, "ca.pem")
    assert first_expiry(write(tmp_path, [Issued("node", 90, new)], [old, new])) == (90, "node.pem")
    assert first_expiry(write(tmp_path, [Issued("node", 90, old)], [extended, old])) == (70, "ca.pem")
    assert first_expiry(write(tmp_path, [Issued("node", 90, old)], [old, extended])) == (70, "ca.pem")
    assert first_expiry(write(tmp_path, [Issued("node", 90, old, has_ids=False)], [new, old])) == (5, "ca.pem")


@pytest.mark.parametrize("year", [1950, 1999, 2000])
def test_two_digit_year_gets_its_century(year, tmp_path):
    from_day = (datetime(year, 7, 1, tzinfo=UTC) - datetime.now(UTC)).days
    files = write(tmp_path, [Issued("node", 5, from_day=from_day)])
    assert read_chain(files.certificate)[0].start.year == year


def test_renewal_takes_the_expiry_of_its_ca(tmp_path):
    old = Issued("root", 900)
    loaded = Certificates(write(tmp_path, [Issued("node", 90, old)], [old]), for_clients)
    new = Issued("another root", 50)
    write(tmp_path, [Issued("node", 90, new)], [new])
    with capture_logs():
        loaded.reload()
    assert loaded.expiry.days(time.time()) == 50


def test_file_from_windows_is_read_and_a_damaged_one_is_unknown(tmp_path):
    file = tmp_path / "node.pem"
    lines = Issued("node", 5).pem.splitlines()
    file.write_bytes(b"\xef\xbb\xbf" + b"\r\n".join(lines))
    assert Expiry(file).days(time.time()) == 5
    file.write_bytes(b"\n".join([*lines[:2], lines[-1]]))
    assert Expiry(file).days(time.time()) is None


@pytest.mark.parametrize(("from_day", "days", "days_in_use"), [(1, 90, 90), (-9, -1, 5)], ids=["early", "expired"])
def test_renewal_is_reported_once_and_loaded_only_when_valid(from_day, days, days_in_use, tmp_path, monkeypatch):
    loaded = Certificates(write(tmp_path, [Issued("node", 5)]), for_clients)
    first = loaded.current
    write(tmp_path, [Issued("renewed node", days, from_day=from_day)])
    with capture_logs() as logs:
        loaded.reload()
        loaded.reload()
    assert (loaded.current, len(logs)) == (first, 1)

    monkeypatch.setattr(certificates, "datetime", SimpleNamespace(now=lambda _: in_days(2)))
    with capture_logs():
        loaded.reload()
    assert loaded.expiry.days(time.time()) == days_in_use
