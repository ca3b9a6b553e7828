"""Clients over HTTPS: trusted CAs and TLS error messages."""

import ssl
from contextlib import suppress
from functools import partial

import httpx2
import pytest
import trio

from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, RequestInvalid
from telegraft.impl.client.http.connections import (
    CA_VARIABLE,
    CERTIFICATE_VARIABLE,
    client_tls_context,
    https_context,
    open_http,
)
from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.client.tests.addresses import refusing_address
from telegraft.impl.client.tests.tls import serving
from telegraft.impl.http.https import Https
from telegraft.impl.transport.tls.errors import CertificateUnusable
from telegraft.impl.transport.tls.tests.authority import files

pytestmark = pytest.mark.long


@pytest.fixture
def made(tmp_path):
    return files(tmp_path, "127.0.0.1")


async def test_client_trusts_the_configured_ca(made, monkeypatch):
    """By a context, or by the environment."""
    async with serving(Https(made, allow_plain=False)) as address:
        url = f"https://{address}"
        async with Client([url], tls=ssl.create_default_context(cafile=made.ca)) as client:
            assert await client.status() == STATUS
        monkeypatch.setenv(CA_VARIABLE, str(made.ca))
        async with Client([url]) as client:
            assert await client.status() == STATUS


async def test_a_client_shows_a_certificate_to_a_server_that_asks_for_one(made, tmp_path, monkeypatch):
    https = Https(made, allow_plain=False)
    https.certificates.current.load_verify_locations(made.ca)
    https.certificates.current.verify_mode = ssl.CERT_REQUIRED
    both = tmp_path / "both.pem"
    both.write_bytes(made.certificate.read_bytes() + made.key.read_bytes())
    monkeypatch.setenv(CA_VARIABLE, str(made.ca))
    monkeypatch.setenv(CERTIFICATE_VARIABLE, str(both))
    async with serving(https) as address, Client([f"https://{address}"]) as client:
        assert await client.status() == STATUS


async def test_a_node_that_is_not_trusted_is_distinguished_from_one_that_is_down(made, tmp_path, monkeypatch):
    monkeypatch.setenv(CA_VARIABLE, str(files(tmp_path / "theirs", "127.0.0.1", ca="theirs").ca))
    async with serving(Https(made, allow_plain=False)) as address, open_http(10.0) as http:
        with pytest.raises(OperatorError, match=f"its certificate was rejected .* set {CA_VARIABLE}"):
            await NodeApi(f"https://{address}", http).status()
        with pytest.raises(httpx2.ConnectError) as caught:
            await http.get(f"https://{address}")
        assert "its certificate was rejected" in outcomes.of_error(caught.value).detail
        with pytest.raises(OperatorError, match="This port requires HTTPS"):
            await NodeApi(f"http://{address}", http).status()


async def test_a_node_without_a_certificate_is_distinguished_from_one_that_is_down():
    async with serving(None) as address, open_http(10.0) as http:
        with pytest.raises(OperatorError, match=r"the TLS handshake failed .* use http://"):
            await NodeApi(f"https://{address}", http).status()


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_peer_port_is_suggested_as_the_cause(scheme, has_tls, made, monkeypatch):
    context = Https(made, allow_plain=False).certificates.current
    context.load_verify_locations(made.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    monkeypatch.setenv(CA_VARIABLE, str(made.ca))

    async def refuse(stream):
        with suppress(trio.BrokenResourceError):
            if has_tls and scheme == "https":
                await accept_without_certificate(stream)
            await stream.receive_some(1 if has_tls else None)  # unread bytes turn the close into a reset

    async def accept_without_certificate(stream):
        received, to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(received, to_send, server_side=True)
        async for data in stream:
            received.write(data)
            with suppress(ssl.SSLError):
                tls.do_handshake()
            await stream.send_all(to_send.read())  # at last, the alert "certificate required"

    async with trio.open_nursery() as nursery, open_http(10.0) as http:
        (listener,) = await nursery.start(partial(trio.serve_tcp, refuse, 0, host="127.0.0.1"))
        error = await NodeApi("http://unused", http).probe(f"{scheme}://127.0.0.1:{listener.socket.getsockname()[1]}")
        nursery.cancel_scope.cancel()
    assert "client port, not the peer port" in str(error)
    assert (CERTIFICATE_VARIABLE in str(error)) == (has_tls and scheme == "https")


async def test_a_file_that_cannot_be_used_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv(CA_VARIABLE, str(tmp_path / "absent.pem"))
    with refusing_address() as address:
        async with open_http(10.0) as http:
            with pytest.raises(CertificateUnusable, match=r"absent\.pem cannot be used for HTTPS: No such file"):
                await NodeApi(f"https://{address}", http).status()


@pytest.fixture
async def urls(made, monkeypatch):
    """The plain and the correct URL of one HTTPS server."""
    monkeypatch.setenv(CA_VARIABLE, str(made.ca))
    async with serving(Https(made, allow_plain=False)) as address:
        yield f"http://{address}", f"https://{address}"


async def test_a_plain_url_at_an_https_port_is_passed_over(urls):
    async with Client(urls) as client:
        assert await client.status() == STATUS
        assert client.statistics().attempts == 2
    async with open_http(10.0) as http:
        assert await NodeApi(urls, http).status() == STATUS


NGINX_PAGE = b"<html><head><title>400 The plain HTTP request was sent to HTTPS port</title></head></html>"


def behind_nginx(request):
    if request.url.host == "down":
        raise httpx2.ConnectError("refused")
    return httpx2.Response(400, content=NGINX_PAGE)


async def subscribe(client):
    async with client.events() as events:
        await events.begin()


CALLS = pytest.mark.parametrize(
    "call", [Client.status, lambda client: client.send(1, "x"), subscribe], ids=["read", "write", "stream"]
)


@CALLS
async def test_a_call_fails_at_once_if_every_url_needs_https(urls, call):
    async with Client(urls[:1], user_id=7) as client:
        with pytest.raises(RequestInvalid, match="use https://") as caught:
            await call(client)
    assert (caught.value.status, caught.value.attempts) == (400, 1)


@CALLS
async def test_a_plain_url_is_named_among_other_causes(call, autojump_clock):
    transport = httpx2.MockTransport(behind_nginx)
    async with Client(["http://a", "http://down"], user_id=7, transport=transport) as client:
        with pytest.raises(NotDone, match=r"use https:// in the URL \(at http://a\); .* \(at http://down\)"):
            await call(client)
    async with Client(["http://a", "http://b"], user_id=7, transport=transport) as client:
        with pytest.raises(RequestInvalid, match="use https://") as caught:
            await call(client)
    assert caught.value.attempts == 2


async def test_operator_error_reports_that_a_proxy_needs_https(autojump_clock):
    async with httpx2.AsyncClient(transport=httpx2.MockTransport(behind_nginx)) as http:
        with pytest.raises(OperatorError, match=r"http://a: .* use https://"):
            await NodeApi(["http://a", "http://down"], http).status()


@pytest.mark.parametrize(
    ("given", "advertised", "token"),
    [("https://a", "http://b", None), ("https://a", "https://b", "Bearer t"), ("http://a", "http://b", "Bearer t")],
)
async def test_an_operator_who_chose_https_sends_no_token_to_a_plain_url_of_a_member(given, advertised, token):
    received = []

    def answer(request):
        received.append(request.headers.get("Authorization"))
        return httpx2.Response(200, json={})

    async with open_http(10.0, httpx2.MockTransport(answer), token="t") as http:
        api = NodeApi(given, http)
        for one in (api.at(advertised), api.at(advertised).at(advertised), api):
            await one.request("GET", "/v1/state-machine/digests", None)
    assert received == [token, token, "Bearer t"]


@pytest.mark.parametrize("create", [client_tls_context, https_context])
@pytest.mark.parametrize("has_own_ca", [False, True])
def test_clients_verify_chain_and_name_but_no_more_strictly_than_nodes(create, has_own_ca, made, monkeypatch):
    monkeypatch.setenv(CA_VARIABLE, str(made.ca) if has_own_ca else "")
    context = create()
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
