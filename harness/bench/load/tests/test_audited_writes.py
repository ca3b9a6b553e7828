"""The audit of a load finds lost, changed and repeated writes."""

import json

import pytest
import trio
from msgspec.structs import replace

from telegraft.harness.bench.load.audited_writes import AuditedWrites
from telegraft.harness.bench.load.generator import Exchange
from telegraft.harness.bench.tests.fake_setup import ENDPOINTS, FakeSetup
from telegraft.harness.bench.tests.small_server import answer
from telegraft.impl.chat.commands import Message


def respond(workload, status, **reply):
    request = workload.next_request(0)
    workload.record(Exchange(0, None, 0, 0, answer(status, json.dumps(reply).encode())))
    return request


@pytest.fixture
def workload():
    """A workload whose first client has moved its marker to the first message."""
    workload = AuditedWrites(ENDPOINTS, "run-12345")
    trio.run(workload.prepare, FakeSetup(), 1)
    respond(workload, 200, read=1)
    return workload


def test_write_with_unknown_outcome_is_repeated_at_another_node(workload):
    first = respond(workload, 504)
    second = respond(workload, 201, seq=2)
    assert first.node != second.node
    assert first.data.split()[1] == second.data.split()[1] != workload.next_request(0).data.split()[1]
    assert workload.violations == []


def test_lost_changed_or_repeated_entry_is_a_violation(workload):
    writer = workload.writers[0]
    hello = Message(1, 1, "text", writer.user, "setup", "hello")
    sent = Message(2, 2, "text", writer.user, writer.entry.txn_id, writer.entry.text)
    respond(workload, 201, seq=2)

    def audit(*messages):
        return " ".join(workload.audit(writer.chat, messages))

    assert audit(hello, sent) == ""
    assert "where there is None" in audit(hello)
    assert "text='other'" in audit(hello, replace(sent, text="other"))
    assert "applied 2 times" in audit(hello, sent, replace(sent, seq=3))
    assert "has a gap" in audit(sent)


def test_lost_marker_or_rejection_is_a_violation(workload):
    for seq in (2, 3, 4):
        respond(workload, 201, seq=seq)
    respond(workload, 200, read=0)
    respond(workload, 401)
    lost, rejected = workload.violations
    assert "a marker is at 0 instead of 1" in lost
    assert "was rejected" in rejected


def test_lost_alert_or_unlisted_chat_is_a_violation(workload):
    writer = workload.writers[0]
    while writer.step != "list chats":
        respond(workload, 200, seq=1, read=1)
    respond(workload, 200, items=[])

    assert "a marker is at None" in workload.violations[0]
    assert "text='@all n0') was acknowledged, but is missing" in " ".join(workload.audit(writer.chat, []))
