"""Simulated certificates are what an independent library takes them for."""

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from telegraft.harness.simulation.runtime.certificates import Certificate


def test_issued_certificate_has_its_signature_key_names_and_validity():
    authority = Certificate("CA")
    issued = Certificate("node", authority, ("node.invalid",))

    parsed = x509.load_pem_x509_certificate(issued.pem.encode())
    parsed.verify_directly_issued_by(x509.load_der_x509_certificate(authority.der))
    assert parsed.public_key() == load_pem_private_key(issued.key_pem.encode(), None).public_key()
    assert (parsed.not_valid_before_utc.year, parsed.not_valid_after_utc.year) == (2000, 2200)
    names = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["node.invalid"]
