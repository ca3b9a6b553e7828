"""The replica by itself, with entries that the tests write."""

import enum
import functools
import math
from dataclasses import dataclass
from random import Random

import msgspec
import pytest
from msgspec import msgpack

from telegraft.embedded import Refused, ReplayMismatch, StateMachineError
from telegraft.impl.embedded.config import configure
from telegraft.impl.embedded.machine import takes_context
from telegraft.impl.embedded.records import Command, Format13Command, Receipt, Request
from telegraft.impl.embedded.replica import Replica
from telegraft.impl.embedded.responses import anonymous_id
from telegraft.impl.embedded.values import fingerprint
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.storage.disk import RealDisk


class Echo:
    def __init__(self, rule=lambda command: command):
        self.rule = rule
        self.applied = []

    def apply(self, command, context):
        self.applied.append(command)
        self.context = context
        return self.rule(command)

    def snapshot(self):
        return msgpack.encode(self.applied)

    def restore(self, snapshot):
        self.applied = msgpack.decode(snapshot)

    def state_digest(self):
        return self.applied


def replica_of(machine=None, source=None, log_end=0, node_id=1, **options):
    config = configure(node_id, {node_id: "127.0.0.1:1"}, "unused", options)
    snapshot = source and [source.open_snapshot().data]
    return Replica(machine or Echo(), config, RealDisk(), snapshot, Base(log_end, 1))


def command(request_id, value, **fields):
    usual = Command(request_id, msgpack.encode(value), 0, 100, fingerprint(value), 1000, 0, 1, True)
    return msgspec.structs.replace(usual, **fields)


def new_command(request_id, value, **fields):
    return Format13Command(*msgspec.structs.astuple(command(request_id, value, **fields)))


def apply(replica, record):
    return replica.apply([Entry(replica.applied_index + 1, 1, msgpack.encode(record))], commit=False)[0]


def receipt_for(record, rule=lambda command: command):
    original = replica_of(Echo(rule))
    apply(original, record)
    return Receipt([original.unconfirmed[0].outcome])


def refuse(reason):
    raise Refused(reason)


def test_delayed_copy_of_a_request_is_not_applied_after_its_response_was_evicted():
    first = replica_of()
    apply(first, command("a", "a", keep_responses=1))
    apply(first, command("b", "b", keep_responses=1))
    second = replica_of(source=first)
    assert second.digest() == first.digest()
    assert apply(second, command("a", "a")).status == "expired"
    assert second.machine.applied == ["a", "b"]


def test_entry_of_format_6_gives_a_snapshot_of_format_6():
    replica = replica_of()
    replica.apply([Entry(1, 1, b"\x95\x01\xa1a\xc4\x01\x07\x00\x05")], commit=False)
    responses = {"a": ["ok", b"\x07", 1, bytes.fromhex("3cff2e64e2f7941d")]}
    assert msgpack.decode(replica.open_snapshot().data) == [1, 1, 0, responses, b"\x91\x07", fingerprint([7])]


def test_retry_of_a_format_6_request_gets_the_stored_response():
    replica = replica_of()
    value = {"b": 1, "a": 2}
    stored = apply(replica, Request("r", msgpack.encode(value), 0, 100))
    assert apply(replica, command("r", value)) == stored


def test_results_beyond_the_byte_limit_are_dropped_but_their_retries_are_not_applied():
    replica = replica_of()
    commands = [command("small", 7), *(command(letter, letter * 400) for letter in "abcd")]
    for record in commands:
        apply(replica, record)
        replica = replica_of(source=replica)
    assert [len(apply(replica, record).value) for record in commands] == [1, 0, 0, 403, 403]
    assert len(replica.machine.applied) == 5


def test_evicted_responses_no_longer_count_toward_the_byte_limit():
    replica = replica_of()
    commands = [command(letter, letter * 400, keep_responses=1, seen_index=9) for letter in "abcd"]
    for record in commands:
        apply(replica, record)
    assert apply(replica, commands[-1]).value


def test_time_and_version_never_decrease_even_after_a_snapshot():
    first = replica_of(version=2)
    apply(first, command("a", 0, time_ms=500, version=2))
    second = replica_of(source=first, version=3)
    apply(second, command("b", 0, time_ms=400, version=1))
    context = second.machine.context
    assert (context.index, context.time_ms, context.version) == (2, 500, 2)


def test_older_code_refuses_a_newer_entry_and_a_newer_snapshot():
    newer = replica_of(version=2)
    apply(newer, command("a", 0, version=2))
    older = Echo()
    with pytest.raises(StateMachineError, match="Log entry 1 was written under version 2"):
        apply(replica_of(older), command("a", 0, version=2))
    with pytest.raises(StateMachineError, match="The snapshot was written under version 2"):
        replica_of(older, source=newer)
    assert not older.applied


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (str, refuse, r"refuses it \(jam\), but the cluster accepted it"),
        (refuse, str, "returns 'jam', but the cluster refused it"),
        (str, len, "returns 3, but the cluster got another result"),
    ],
)
def test_replay_with_another_outcome_names_the_command_and_gives_no_snapshot(before, after, message):
    record = command("r", "jam")
    replica = replica_of(Echo(after), log_end=2)
    apply(replica, record)
    with pytest.raises(SnapshotAbandoned):
        replica.open_snapshot().write_to(len)
    with pytest.raises(ReplayMismatch, match=rf"command 'jam' \(log entry 1, request_id 'r'\).*{message}"):
        apply(replica, receipt_for(record, before))


def test_mismatch_of_a_call_without_a_request_id_names_its_node():
    record = command(anonymous_id(3, Random(0)), "jam")
    replica = replica_of(Echo(len), log_end=2)
    apply(replica, record)
    with pytest.raises(ReplayMismatch, match=r"\(log entry 1, called on node 3\)"):
        apply(replica, receipt_for(record, str))


@pytest.mark.parametrize(
    ("before", "after", "options"),
    [
        (refuse, lambda _: refuse("reworded"), {}),
        (lambda _: {"a": 1, "b": {0, 8}}, lambda _: {"b": {8, 0}, "a": 1}, {}),
        (str, len, {"check_results": False}),
    ],
)
def test_replay_with_an_equivalent_or_unchecked_outcome_is_confirmed(before, after, options):
    record = command("r", "jam")
    replica = replica_of(Echo(after), log_end=2, **options)
    apply(replica, record)
    apply(replica, receipt_for(record, before))
    assert not replica.unconfirmed


def test_two_states_that_contradict_a_receipt_do_not_confirm_each_other():
    record = command("r", "jam")
    digests = set()
    for node_id in (1, 2):
        replica = replica_of(Echo(len), node_id=node_id)
        apply(replica, record)
        apply(replica, receipt_for(record))
        digests.add(replica.open_snapshot().digest().value)
    assert len(digests) == 2


@dataclass
class Box:
    content: object


class Take(msgspec.Struct, tag=True):
    content: object


class Give(Take):
    pass


def test_fingerprint_ignores_the_order_of_dicts_and_sets_and_the_type_of_numbers_only():
    equal_groups = [
        [[{"a": {1: 2, "x": None}, "b": 0}], ({"b": 0, "a": {"x": None, 1: 2}},)],
        [Box({0, 8, "mixed"}), {"content": frozenset(["mixed", 8, 0])}],
        [Take({"a": 1, "b": 2}), Take({"b": 2, "a": 1})],
        [[0, 7, math.nan, 1e300], [-0.0, 7.0, -math.nan, 1e300]],
        [enum.Enum("Role", {"READER": frozenset([8, 0])}).READER, {0, 8}],
        [1.5],
        *(
            [value]
            for value in (Give({"a": 1, "b": 2}), [1, 2], [2, 1], {1: 2}, {2: 1}, [[1, 2]], {}, [], 1, True, "1")
        ),
    ]
    fingerprints = [set(map(fingerprint, group)) for group in equal_groups]
    assert {len(group) for group in fingerprints} == {1}
    assert len(set.union(*fingerprints)) == len(equal_groups)


def test_stored_fingerprint_does_not_change():
    assert fingerprint({"b": [1.5, {2, 1}], "a": Box(b"x")}).hex() == "642eed2ed66f0bcf"


@pytest.mark.parametrize(
    ("method", "expected"),
    [
        (lambda command: 0, False),
        (lambda command, verbose=False: 0, False),
        (lambda *arguments: 0, False),
        (functools.wraps(lambda command, injected: 0)(lambda command: 0), False),
        (lambda command, context: 0, True),
        (functools.wraps(lambda command, context: 0)(lambda *arguments: 0), True),
    ],
)
def test_context_is_passed_only_if_apply_requires_it(method, expected):
    machine = Echo()
    machine.apply = method
    assert takes_context(machine) == expected


def test_apply_may_have_an_annotation_that_only_a_type_checker_imports():
    class Annotated(Echo):
        def apply(self, command: Unimported, context: Unimported.Context): ...  # noqa: F821

    assert takes_context(Annotated())
