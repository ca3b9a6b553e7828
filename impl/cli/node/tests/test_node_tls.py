"""Which streams of a node are encrypted, as its configuration says."""

import datetime
import os
import signal
from pathlib import Path

import trio

from telegraft.impl.cli.node.node_process import days_until_expiry, https, watch_certificates
from telegraft.impl.node.environment import Environment
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.transport.peer_tls import peer_security
from telegraft.impl.transport.tls.tests.authority import files_of_node


def config(http="127.0.0.1:1", peer="127.0.0.1:2", **more):
    return NodeConfig(cluster="tea", node_id=1, data_dir=Path("data"), http=http, peer=peer, **more)


def test_node_without_certificates_uses_plaintext():
    assert (peer_security(config()), https(config())) == (None, None)


def test_a_node_with_certificates_uses_them_for_peers_and_clients(tmp_path):
    made = files_of_node(tmp_path, 1)
    names = {"peer_certificate": made.certificate, "peer_key": made.key, "peer_ca": made.ca}
    secured = config(**names, http_certificate=made.certificate, http_key=made.key)
    assert peer_security(secured).certificates.current.accepting.verify_mode.name == "CERT_REQUIRED"
    assert https(secured).certificates.current.verify_mode.name == "CERT_NONE"


def test_the_certificate_that_expires_first_counts(tmp_path):
    now = datetime.datetime.now(datetime.UTC)
    peers, clients = (
        files_of_node(tmp_path / name, 1, expires=now + datetime.timedelta(days=days, minutes=1))
        for name, days in (("peers", 12), ("clients", 90))
    )
    names = {"peer_certificate": peers.certificate, "peer_key": peers.key, "peer_ca": peers.ca}
    secured = config(**names, http_certificate=clients.certificate, http_key=clients.key)
    assert days_until_expiry(Environment(), peer_security(secured), https(secured)) == 12
    assert days_until_expiry(Environment(), None, https(secured)) == 90
    assert days_until_expiry(Environment(), None, None) is None


async def test_sighup_reloads_certificates(tmp_path, mock_clock):
    """The clock stands still: nobody looks by himself."""
    made = files_of_node(tmp_path, 1)
    clients = https(config(http_certificate=made.certificate, http_key=made.key))
    first = clients.certificates.current
    files_of_node(tmp_path, 1)
    async with trio.open_nursery() as nursery:
        await nursery.start(watch_certificates, Environment(), None, clients)
        os.kill(os.getpid(), signal.SIGHUP)
        while clients.certificates.current is first:
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
