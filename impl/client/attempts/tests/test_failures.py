"""Errors name the cause at each node, not the timeout of an attempt that the deadline cut short."""

import datetime
import re
import socket
import ssl
from contextlib import ExitStack
from random import Random

import httpx2
import pytest
import trio

from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid
from telegraft.impl.client.http.connections import CA_VARIABLE, open_http
from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.client.tests.addresses import refusing_address
from telegraft.impl.client.tests.scripted import REFUSED, ScriptedTransport, not_done, silent
from telegraft.impl.client.tests.tls import serving
from telegraft.impl.http.https import Https
from telegraft.impl.transport.tls.tests.authority import YESTERDAY, files

A, B, C = "http://a:1", "http://b:2", "http://c:3"

CALLS = {
    "query": lambda client: client.status(),
    "write": lambda client: client.send(9, "hello"),
    "subscription": lambda client: client.events().begin(),
}


class SlowRejection(httpx2.AsyncBaseTransport):
    """A TLS handshake that fails after 0.15 s, or times out if the attempt has less time for it."""

    async def handle_async_request(self, request):
        timeout_s = request.extensions["timeout"]["connect"]
        await trio.sleep(min(timeout_s, 0.15))
        if timeout_s < 0.15:
            raise httpx2.ConnectTimeout("")
        cause = ssl.SSLCertVerificationError()
        cause.reason, cause.verify_code, cause.verify_message = "", 20, "unable to get local issuer certificate"
        raise httpx2.ConnectError("") from cause


@pytest.mark.long
@pytest.mark.parametrize("call", CALLS)
async def test_a_missing_ca_is_not_reported_as_a_timeout(call, autojump_clock):
    for seed in range(5):
        with pytest.raises(NotDone, match=f"set {CA_VARIABLE}") as caught:
            await CALLS[call](Client([A, B], user_id=7, transport=SlowRejection(), rng=Random(seed)))
        assert "time" not in str(caught.value).lower()


@pytest.mark.long
@pytest.mark.parametrize("call", CALLS)
async def test_each_node_is_named_with_its_own_cause(call, autojump_clock):
    def step(request):
        return (REFUSED if request.url.host == "b" else not_done())(request)

    for seed in range(5):  # whichever node is tried last
        with pytest.raises(NotDone) as caught:
            await CALLS[call](Client([A, B, C], user_id=7, transport=ScriptedTransport([step]), rng=Random(seed)))
        assert f"about not-done (at {A}, {C}); ConnectError: connection refused (at {B})" in str(caught.value)
        assert caught.value.reason == "no-leader"


async def test_silent_node_is_reported_as_silent(autojump_clock):
    with pytest.raises(OutcomeUnknown, match="last error: no response within 2 s"):
        await Client([A], user_id=7, transport=ScriptedTransport([not_done(), silent()])).send(9, "hello")


async def test_errors_give_the_time_that_passed_rather_than_the_timeout(autojump_clock):
    def limited(wait_s):
        return lambda request: httpx2.Response(429, headers={"Retry-After": str(wait_s)}, json={"detail": "slow down"})

    await trio.sleep(100)
    with pytest.raises(NotDone, match=r"^2 attempts in 3 s; last error: slow down"):
        await Client([A], transport=ScriptedTransport([limited(3), limited(60)])).status()
    with pytest.raises(NotDone, match=r"^1 attempt in 0 s;"):
        await Client([A], transport=ScriptedTransport([limited(60)])).status()
    with pytest.raises(NotDone, match=r"^2 attempts in 2\.5 s;"):
        await Client([A], transport=ScriptedTransport([silent()]), timeout_s=2.5).status()


MISTAKES = {
    "missing CA": f"certificate was rejected .*set {CA_VARIABLE}",
    "wrong host": "certificate was rejected .*mismatch.*use a host name that the certificate lists",
    "expired": "certificate was rejected .*expired.*renew it",
    "https to http": "TLS handshake failed .*use http://",
    "http to https": "requires HTTPS",
    "unresolvable": "host name cannot be resolved",
    "refused": "connection was refused",
}


@pytest.mark.long
@pytest.mark.parametrize("mistake", MISTAKES)
async def test_real_connections_report_the_mistake(mistake, tmp_path, monkeypatch):
    def not_found(*arguments, **options):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    expires = YESTERDAY - datetime.timedelta(days=1) if mistake == "expired" else None
    made = files(tmp_path, "other.test" if mistake == "wrong host" else "127.0.0.1", expires=expires)
    trusted = files(tmp_path / "theirs", "x", ca="theirs") if mistake == "missing CA" else made
    monkeypatch.setenv(CA_VARIABLE, str(trusted.ca))
    https = None if mistake == "https to http" else Https(files(tmp_path / "valid", "x"), allow_plain=False)
    if https is not None:  # a node does not start with an expired certificate
        https.certificates.current.load_cert_chain(made.certificate, made.key)
    with ExitStack() as stack:
        async with serving(https) as address:
            if mistake == "refused":
                address = stack.enter_context(refusing_address())
            elif mistake == "unresolvable":
                address = "node.invalid"
                monkeypatch.setattr(socket, "getaddrinfo", not_found)
            url = f"{'http' if mistake == 'http to https' else 'https'}://{address}"
            async with open_http(10.0) as http:
                with pytest.raises(OperatorError, match=MISTAKES[mistake]):
                    await NodeApi(url, http).status()
            monkeypatch.setattr(Client, "_back_off", no_retry)
            async with Client([url], user_id=7, connect_timeout_s=10.0, attempt_timeout_s=10.0) as client:
                for call in CALLS.values():
                    with pytest.raises((NotDone, RequestInvalid), match=MISTAKES[mistake]):
                        await call(client)


async def no_retry(*_):
    return False


def test_the_synchronous_client_reports_the_cause(monkeypatch):
    monkeypatch.setattr(Client, "_back_off", no_retry)
    with (
        refusing_address() as address,
        SyncClient([f"http://{address}"]) as client,
        pytest.raises(NotDone, match=f"connection was refused.*{re.escape(address)}"),
    ):
        client.status()
