"""``telegraft certs``: creates a certificate authority (CA) and node certificates for a small cluster.

The directory holds ``ca.pem``, ``ca.key`` and a ``node-ID.pem`` per node. A node's certificate and key share one file,
so that they are replaced atomically. A certificate lists the node's peer name (``node_name``) and its client-facing
hosts. Keys are readable only by their owner, and only renewal overwrites a file. Larger deployments should use their
own CA, such as step-ca or cert-manager.
"""

import os
import re
import stat
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.node_ids import MAX_NODE_ID
from telegraft.impl.runtime.output import print_confirmation, print_error
from telegraft.impl.storage.disk import RealDisk, file_exists, full_sync, sync_output_directory
from telegraft.impl.transport.peer_tls import check_cluster_name, node_name

CA_DAYS = 3650

NODE_DAYS = 365
"""Browsers accept a validity period of little more than a year."""

CLOCK_SKEW = timedelta(hours=1)
"""Certificates are backdated by this much to tolerate clock skew."""

LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
"""Hosts included in every certificate, for local access by the operator."""

DNS_NAME = re.compile(r"(\*\.)?([\w-]{1,63}\.)*(?!\d+\Z)[\w-]{1,63}", re.ASCII)
"""It may begin with a wildcard. A last label of digits means a mistyped IP address."""

PRIVATE_MODE = 0o600

MAX_COMMON_NAME_CHARACTERS = 64
"""The limit of RFC 5280, appendix A.1."""


class CannotCertify(Exception):
    """A certificate cannot be issued. The message gives the cause and the remedy."""


class Authority:
    """A certificate authority stored in a directory."""

    def __init__(self, folder: Path, cluster: str) -> None:
        """Load the CA, or create it if absent. Raises ``CannotCertify`` if it is incomplete or invalid, and
        ``OSError``."""
        self._folder = folder
        self._cluster = cluster
        self.file = folder / "ca.pem"
        self._key_file = folder / "ca.key"
        self.is_new = not file_exists(self.file) and not file_exists(self._key_file)
        if self.is_new:
            self._create()
        try:
            self._certificate = x509.load_pem_x509_certificate(self.file.read_bytes())
            key = load_pem_private_key(self._key_file.read_bytes(), None)
            if not isinstance(key, ec.EllipticCurvePrivateKey):
                raise ValueError("its key is not an elliptic-curve key")
            self._key = key
        except FileNotFoundError as error:
            raise CannotCertify(
                f"{error.filename} is missing from the CA directory: restore it, or create a new CA in another "
                "--dir and issue new certificates for all nodes"
            ) from error
        except (ValueError, TypeError) as error:
            raise CannotCertify(f"the CA in {folder} cannot be read: {error}") from error

    def _create(self) -> None:
        created = [folder for folder in (self._folder, *self._folder.parents) if not folder.exists()]
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for folder in created:
            sync_output_directory(RealDisk(), folder.parent)

        key = ec.generate_private_key(ec.SECP256R1())
        common_name = f"Telegraft {self._cluster}"[:MAX_COMMON_NAME_CHARACTERS]
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        draft = _draft(name, name, key.public_key(), is_ca=True)
        certificate = draft.add_extension(own, critical=False).sign(key, hashes.SHA256())
        write_pem(self._key_file, _pem(key), replace=False)
        try:
            write_pem(self.file, certificate.public_bytes(Encoding.PEM), replace=False, mode=0o644)
        except OSError:
            self._key_file.unlink()  # half of a CA would block the next attempt
            raise

    def certify(self, node_id: int, hosts: list[str]) -> Path:
        """Issue a node's certificate and return its path. Raises ``CannotCertify`` if the file exists."""
        file = self.file_of(node_id)
        names = [x509.DNSName(node_name(self._cluster, node_id)), *map(_host, dict.fromkeys((*hosts, *LOCAL_HOSTS)))]
        try:
            self._issue(file, names, replace=False)
        except FileExistsError as error:
            raise CannotCertify(
                f"{file} exists: use --renew to replace it with a new one for the same names. For another cluster, "
                "choose another --dir"
            ) from error
        return file

    def renew(self, node_id: int) -> Path:
        """Reissue a node's certificate with a new key and the same names. Raises ``CannotCertify``."""
        file = self.file_of(node_id)
        try:
            old = x509.load_pem_x509_certificate(file.read_bytes())
            names = old.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except FileNotFoundError as error:
            raise CannotCertify(f"{file} does not exist: omit --renew to create it") from error
        except (ValueError, x509.ExtensionNotFound) as error:
            raise CannotCertify(f"{file} is not a node certificate: {error}") from error
        if node_name(self._cluster, node_id) not in names.get_values_for_type(x509.DNSName):
            raise CannotCertify(
                f"{file} is not for the cluster {self._cluster!r}, and renewal keeps a certificate's names: check the "
                "cluster's name, or create new certificates in another --dir"
            )
        self._issue(file, list(names), replace=True)
        return file

    def file_of(self, node_id: int) -> Path:
        return self._folder / f"node-{node_id}.pem"

    def _issue(self, file: Path, names: list[x509.GeneralName], *, replace: bool) -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, file.stem)])
        both = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        issuer = self._certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        certificate = (
            _draft(subject, self._certificate.subject, key.public_key(), is_ca=False)
            .add_extension(both, critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        write_pem(file, certificate.public_bytes(Encoding.PEM) + _pem(key), replace=replace)


def _draft(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, *, is_ca: bool
) -> x509.CertificateBuilder:
    """Return a certificate builder with the validity period, constraints and key usage of a CA or of a node."""
    now = datetime.now(UTC)
    usage = x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now + timedelta(days=CA_DAYS if is_ca else NODE_DAYS))
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
    )


def _host(text: str) -> x509.GeneralName:
    with suppress(ValueError):
        return x509.IPAddress(ip_address(text))
    if not DNS_NAME.fullmatch(text):
        raise CannotCertify(
            f"{text!r} is not a valid host: use an ASCII name or an IP address, without a scheme, a port or brackets"
        )
    return x509.DNSName(text)


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    pem: bytes = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return pem


def write_pem(file: Path, content: bytes, *, replace: bool, mode: int = PRIVATE_MODE) -> None:
    """Write and sync a file. With ``replace``, overwrite it atomically; otherwise raise ``FileExistsError`` if it
    exists."""
    at = file.with_name(f"{file.name}.new") if replace else file
    if replace:
        at.unlink(missing_ok=True)  # left by a killed command
    descriptor = os.open(at, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with open(descriptor, "wb") as out:
            if replace:
                _copy_access(file, descriptor)
            out.write(content)
            out.flush()
            full_sync(descriptor)
        if replace:
            at.replace(file)
        sync_output_directory(RealDisk(), file.parent)
    except OSError:
        at.unlink(missing_ok=True)  # the next attempt would take it for complete and durable
        raise


def _copy_access(file: Path, descriptor: int) -> None:
    """Give a replacement the owner, group and mode of ``file``, through which a node may be reading it."""
    status = file.stat()
    with suppress(PermissionError):  # the replacement then stays private
        os.fchown(descriptor, status.st_uid, status.st_gid)
        os.fchmod(descriptor, stat.S_IMODE(status.st_mode))


def main(folder: Path, cluster: str, nodes: list[str], *, renew: bool) -> int:
    """Run ``telegraft certs`` and return the exit status. Each node is given as ``1=10.0.0.1,chat.example.org``."""
    try:
        check_cluster_name(cluster)
        wanted = [_parse(node, renew=renew) for node in nodes]
        with keeping_owner(folder, except_for=["ca.key"]):
            authority = Authority(folder, cluster)
            made = [
                authority.renew(node_id) if renew else authority.certify(node_id, hosts) for node_id, hosts in wanted
            ]
    except (CannotCertify, ConfigError, OSError) as error:
        return print_error(error)
    print_confirmation("\n".join([f"{file}: {'renewed' if renew else 'certificate and key'}" for file in made]))
    if authority.is_new:
        print_confirmation(f"created a new CA in {folder}: nodes with a certificate from another will reject these")
    if not renew:
        print_confirmation(
            f"{authority.file}: the CA certificate, for every node (peer_ca) and client (TELEGRAFT_CA). Keep "
            f"{folder / 'ca.key'} private: it signs new node certificates"
        )
    return 0


def _parse(node: str, *, renew: bool) -> tuple[int, list[str]]:
    number, _, hosts = node.partition("=")
    if not number.isdecimal() or not 0 < int(number) <= MAX_NODE_ID:
        raise CannotCertify(f"{node!r} is not a valid node: give its id and hosts, as in 1=10.0.0.1,chat.example.org")
    if renew and hosts:
        raise CannotCertify(f"{node!r}: a renewed certificate keeps its hosts: write {number}")
    names = [host for host in hosts.split(",") if host]
    for name in names:
        _host(name)  # refuses it before any file is written
    return int(number), names
