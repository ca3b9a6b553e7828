"""A running node serves the last usable certificate, reports unusable files once, and warns before the expiry."""

import os
import ssl
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.impl.http.https import Https
from telegraft.impl.transport.peer_tls import PeerSecurity
from telegraft.impl.transport.tls.certificates import POLL_INTERVAL_S, PeerContexts
from telegraft.impl.transport.tls.tests.authority import CLUSTER, YESTERDAY, files_of_node


class Watched:
    """The certificate of node 1, for its peers or for its clients."""

    def __init__(self, folder, port):
        self.files = files_of_node(folder, 1)
        self.wall_clock_s = time.time()
        if port == "peer":
            self.certificates = PeerSecurity(self.files, CLUSTER, 1, allow_plain=False).certificates
        else:
            self.certificates = Https(self.files, allow_plain=False).certificates

    def installed(self):
        return ssl.PEM_cert_to_DER_cert(self.files.certificate.read_text())

    def served(self):
        current = self.certificates.current
        accepting = current.accepting if isinstance(current, PeerContexts) else current
        dialing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        dialing.check_hostname = False
        dialing.verify_mode = ssl.CERT_NONE  # it only looks at the certificate

        to_server = ssl.MemoryBIO()
        to_client = ssl.MemoryBIO()
        server = accepting.wrap_bio(to_server, to_client, server_side=True)
        client = dialing.wrap_bio(to_client, to_server)
        for side in (client, server, client):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return client.getpeercert(binary_form=True)

    async def poll(self, *changed):
        """Return what the node logs at its next look at the files. The look after that must add nothing."""
        for file in changed:
            os.utime(file, (0, trio.current_time()))  # real time hardly passes between two writes
        with capture_logs() as logged:
            await trio.sleep(POLL_INTERVAL_S)
        with capture_logs() as repeated:
            await trio.sleep(POLL_INTERVAL_S)
        assert repeated == []
        return logged


@pytest.fixture(params=["peer", "http"])
async def node(request, tmp_path, nursery):
    async def run_inline(function):
        function()

    node = Watched(tmp_path, request.param)
    nursery.start_soon(node.certificates.watch, run_inline, lambda: node.wall_clock_s)
    await trio.sleep(POLL_INTERVAL_S / 2)
    assert await node.poll() == []
    return node


async def test_each_renewal_is_served_and_warned_of_30_and_7_days_before_its_end(node, tmp_path, autojump_clock):
    for lifetime in (timedelta(days=100), timedelta(days=200)):
        end = datetime.now(UTC) + lifetime
        files_of_node(tmp_path, 1, expires=end)
        assert [line["log_level"] for line in await node.poll(node.files.certificate)] == ["info"]
        assert node.served() == node.installed()

        warnings = []
        for days in (30, 29, 7, 6, 0, -1, -2):
            node.wall_clock_s = (end - timedelta(days=days, hours=12)).timestamp()
            assert node.certificates.expiry.days(node.wall_clock_s) == days
            warnings += await node.poll()
        assert [line["days"] for line in warnings] == [29, 6, -1]
        assert {line["file"] for line in warnings} == {str(node.files.certificate)}
        assert warnings[0]["event"] == warnings[1]["event"] != warnings[2]["event"]


@pytest.mark.parametrize("is_missing", [False, True], ids=["truncated", "missing"])
@pytest.mark.parametrize("role", ["certificate", "key", "ca"])
async def test_damaged_file_is_named_and_the_certificate_stays_in_use(node, role, is_missing, autojump_clock):
    before = node.served()
    file = getattr(node.files, role)
    content = file.read_bytes()
    if is_missing:
        file.unlink()
    else:
        file.write_bytes(content[:70])
    (line,) = await node.poll()
    assert str(file) in line["reason"]
    assert node.served() == before

    file.write_bytes(content)
    assert [line["log_level"] for line in await node.poll()] == ["info"]


async def test_unusable_certificate_is_reported_each_time_that_it_is_installed(node, tmp_path, autojump_clock):
    before = node.served()
    for _ in range(2):
        files_of_node(tmp_path, 1, expires=YESTERDAY)
        (line,) = await node.poll(node.files.certificate)
        assert str(node.files.certificate) in line["reason"]
        assert node.served() == before
        assert node.certificates.expiry.days(node.wall_clock_s) > 0


async def test_rejected_files_are_read_again_although_their_size_and_time_stay(node, tmp_path, autojump_clock):
    """As after ``chmod``. A new reason for the rejection is logged."""
    file = node.files.certificate
    usable = file.read_bytes()
    of_other_key = files_of_node(tmp_path / "other", 1).certificate.read_bytes()
    for content, level in (b"", "error"), (of_other_key, "error"), (usable, "info"):
        file.write_bytes(content.ljust(8192, b"\n"))
        os.utime(file, (0, 0))
        assert [line["log_level"] for line in await node.poll()] == [level]
