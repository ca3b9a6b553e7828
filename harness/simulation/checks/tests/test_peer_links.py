"""Injected bugs of the transport fail a run, and a socket option that is not simulated leaves it without a verdict."""

import socket

import pytest

from telegraft.harness.simulation.cluster.outcome import CHECK_FAILED
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.transport import tcp
from telegraft.impl.transport.framing import FrameReader, Hello, PingHello

pytestmark = pytest.mark.long


def test_message_that_reaches_a_core_twice_fails(monkeypatch):
    feed = FrameReader.feed

    def feed_twice(reader, data):
        messages = feed(reader, data)
        return messages + [message for message in messages if not isinstance(message, Hello | PingHello)]

    monkeypatch.setattr(FrameReader, "feed", feed_twice)
    assert run_plan(Plan(seed=1, duration_s=0.0)).failure.property == "peer-delivery"


def test_long_partition_fails_only_without_the_options_that_detect_it(monkeypatch):
    plan = Plan(seed=1, duration_s=5.0, clients=1, rate_per_client=0.5, faults=(Fault("isolate", 0.0, 4.5),))
    assert run_plan(plan).failure is None

    dropped = "TCP_USER_TIMEOUT" if hasattr(socket, "TCP_USER_TIMEOUT") else "SO_KEEPALIVE"
    monkeypatch.setattr(tcp, "KEEPALIVE_OPTIONS", [option for option in tcp.KEEPALIVE_OPTIONS if dropped not in option])
    assert run_plan(plan).failure.property == "peer-timeout"


def test_option_that_is_not_simulated_gives_no_verdict(monkeypatch):
    monkeypatch.setattr(tcp, "KEEPALIVE_OPTIONS", [(socket.SOL_SOCKET, "SO_RCVBUF", 4096)])
    assert run_plan(Plan(seed=1, duration_s=0.0)).failure.property == CHECK_FAILED
