"""Each workload of connections notices an injected bug in a single step."""

from dataclasses import replace
from functools import partial

import msgspec
import pytest

from harness.simulation.cluster.run import run_plan
from harness.simulation.cluster.workloads import WORKLOADS
from harness.simulation.themes.connections import draw_links
from harness.simulation.workloads.connections import (
    addresses,
    http_clients,
    lineages,
    links,
    peer_credentials,
    peer_streams,
    renewals,
)
from harness.simulation.workloads.connections.testbed import play
from impl.transport import tcp
from impl.transport.stream import DirectStream
from impl.transport.tls.session import Session

pytestmark = pytest.mark.long


def nothing(*_):
    return None


def run_step(monkeypatch, module, step, suite=0):
    monkeypatch.setitem(WORKLOADS, "step", partial(play, [replace(module.SUITES[suite], steps=[step])]))
    return run_plan(msgspec.structs.replace(draw_links(1, 0), workloads={"step": 1}))


BUGS = {
    "peer-timeout": (links, partial(links._power_off, is_long=True), "impl.transport.tcp._enable_keepalive"),
    "leak": (peer_streams, peer_streams._come_again, "impl.transport.links.Links.forget"),
    "peer-log": (peer_credentials, peer_credentials._dial_in_plainly, "impl.transport.tls.error_log.ErrorLog.warn"),
    "certificate": (renewals, partial(renewals._renew, length=2, weakest=0), "impl.transport.tls.expiry.Expiry.warn"),
    "superseded": (lineages, lineages._form_empty_cluster, "impl.storage.peer_pins.Pins.mark_superseded"),
    "peer-address": (addresses, addresses._announce, "impl.node.address_book.AddressBook.receive_answer"),
    "http-response": (http_clients, http_clients._use_other_protocol, "impl.http.connection.check_head_prefix"),
}


@pytest.mark.parametrize("name", BUGS)
def test_step_fails_if_a_function_does_nothing(name, monkeypatch):
    module, step, function = BUGS[name]
    monkeypatch.setattr(function, nothing)
    assert run_step(monkeypatch, module, step).failure.property == name


def test_message_that_is_delivered_twice_fails_the_mesh(monkeypatch):
    feed = tcp.FrameReader.feed

    def feed_twice(reader, data):
        messages = feed(reader, data)
        return messages + [message for message in messages if not isinstance(message, tcp.Hello)]

    monkeypatch.setattr(tcp.FrameReader, "feed", feed_twice)
    assert run_step(monkeypatch, links, links._flood).failure.property == "peer-delivery"


def test_batch_that_overtakes_a_blocked_write_fails_the_mesh(monkeypatch):
    push = tcp._Link.push

    def overtake(link):
        blocked = bytes(link._stream.unsent)
        link._stream.unsent.clear()
        push(link)
        link._stream.unsent += blocked

    monkeypatch.setattr(tcp._Link, "push", overtake)
    assert run_step(monkeypatch, links, links._pipeline).failure.property == "peer-statistics"


def test_tls_stream_that_is_not_urgent_fails_the_mesh(monkeypatch):
    def ordinary_stream(*arguments, is_urgent, **options):
        return DirectStream(*arguments, **options)

    monkeypatch.setattr("impl.transport.peer_tls.DirectStream", ordinary_stream)
    assert run_step(monkeypatch, links, links._flood, suite=1).failure.property == "peer-priority"


def test_batch_in_too_many_tls_records_fails_the_mesh(monkeypatch):
    encrypt = Session.encrypt
    monkeypatch.setattr(
        Session, "encrypt", lambda session, data: encrypt(session, data[:8]) + encrypt(session, data[8:])
    )
    assert run_step(monkeypatch, links, links._pipeline, suite=1).failure.property == "peer-statistics"


def test_stream_with_a_corrupt_length_ends_and_is_replaced(monkeypatch):
    outcome = run_step(monkeypatch, links, partial(links._corrupt, bits=range(14, 15)))
    assert outcome.failure is None
    assert outcome.coverage[links.CORRUPTION_DETECTED] == 1


def test_connection_whose_handshake_cannot_be_written_is_closed(monkeypatch):
    assert run_step(monkeypatch, http_clients, http_clients._misuse_tls, suite=1).failure is None
