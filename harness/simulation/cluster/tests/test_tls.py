"""The certificate of simulated nodes. Run this module to write its file again."""

from datetime import UTC, datetime
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from harness.simulation.cluster.machines import CLUSTER_NAME, node_host
from harness.simulation.cluster.tls import CERTIFICATE
from impl.transport.peer_tls import node_name

NODES = range(1, 41)
NOTICE = b"For simulated nodes only: the key is 32 zero bytes. tests/test_tls.py writes this file.\n"


def certificate_file():
    key = Ed25519PrivateKey.from_private_bytes(bytes(32))
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, CLUSTER_NAME)])
    names = [x509.DNSName(node_name(CLUSTER_NAME, node)) for node in NODES]
    names += [x509.IPAddress(ip_address(node_host(node))) for node in NODES]
    validity = datetime(2000, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *validity)
    certificate = builder.add_extension(x509.SubjectAlternativeName(names), critical=False).sign(key, None)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return NOTICE + certificate.public_bytes(Encoding.PEM) + private


def test_the_certificate_names_the_simulated_nodes():
    assert CERTIFICATE.read_bytes() == certificate_file()


if __name__ == "__main__":
    CERTIFICATE.write_bytes(certificate_file())
