"""PEM certificates for tests, signed by a cached CA."""

import datetime
from functools import cache

import trustme

from telegraft.impl.transport.peer_tls import node_name
from telegraft.impl.transport.tls.certificates import CertificateFiles

CLUSTER = "tea"
YESTERDAY = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=1)


@cache
def authority(name):
    """One CA for each name."""
    return trustme.CA(organization_name=name)


def files(folder, *names, ca="ours", trusts=None, expires=None):
    """The certificate with these names, its key, and the CA that it trusts, as files."""
    made = authority(ca).issue_cert(*names, not_after=expires)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "node.pem").write_bytes(b"".join(blob.bytes() for blob in made.cert_chain_pems))
    (folder / "node.key").write_bytes(made.private_key_pem.bytes())
    (folder / "ca.pem").write_bytes(authority(trusts or ca).cert_pem.bytes())
    return CertificateFiles(folder / "node.pem", folder / "node.key", folder / "ca.pem")


def files_of_node(folder, node_id, **more):
    return files(folder / f"node-{node_id}", node_name(CLUSTER, node_id), "127.0.0.1", **more)
