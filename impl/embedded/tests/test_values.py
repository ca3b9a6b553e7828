"""Large, deep and frozen values."""

from random import Random

import pytest
from msgspec import msgpack

from telegraft.embedded import ReplayMismatch, ResultError
from telegraft.impl.embedded import sorting, values
from telegraft.impl.embedded.records import DigestHash, Outcome, Receipt
from telegraft.impl.embedded.state_hashes import LoggedHash, StateHashes, record_of
from telegraft.impl.embedded.tests.clusters import Journal, alone, retried, running
from telegraft.impl.embedded.tests.test_replica import Box, Echo, apply, command, new_command, replica_of
from telegraft.impl.embedded.values import MAX_VALUE_DEPTH, array_header, canonical, fingerprint, serialize, short_hash

FROZEN = frozendict(b=1, a=2)
FORMAT_12_HASH = short_hash(b"\x82\xa1b\x01\xa1a\x02")


@pytest.mark.parametrize("count", [0, 1, 4096, 4097, 30_000])
@pytest.mark.parametrize("order", [list, sorted, lambda items: sorted(items, reverse=True)])
def test_items_are_sorted_in_pieces_of_bounded_size(count, order):
    random = Random(count)
    items = order([random.randbytes(2) for _ in range(count)])
    pieces = list(sorting.sorted_in_pieces(iter(items), count))
    assert [item for piece in pieces for item in piece] == sorted(items)
    assert max(map(len, pieces), default=0) <= 2 * sorting.MIN_RUN_ITEMS


@pytest.mark.parametrize("length", [0, 15, 16, 2**16 - 1, 2**16])
def test_array_header_is_that_of_the_codec(length):
    assert array_header(length) + b"\xc0" * length == msgpack.encode([None] * length)


def test_large_containers_keep_their_stored_hashes_and_reach_the_codec_in_pieces(monkeypatch):
    def encode(value):
        sizes.append(len(value) if isinstance(value, list | tuple) else 1)
        return original(value)

    sizes = []
    original = msgpack.encode
    monkeypatch.setattr(values.msgpack, "encode", encode)
    numbers = [number * 7919 % 10_007 for number in range(9000)]
    state = [numbers, set(numbers), {str(number): number for number in numbers}, [*numbers, 1.0, {2: 1, 1: 2}]]
    assert fingerprint(state).hex() == "ea7c968cf87ce608"
    assert max(sizes) == sorting.MIN_RUN_ITEMS


def nested(levels, wrap):
    value = []
    for _ in range(levels - 1):
        value = wrap(value)
    return value


@pytest.mark.parametrize("wrap", [lambda item: [0, item], lambda item: {"key": item}])
def test_depth_of_a_value_has_a_fixed_limit(wrap):
    assert serialize(nested(MAX_VALUE_DEPTH, wrap))
    for levels in (MAX_VALUE_DEPTH + 1, 100_000):
        with pytest.raises(ValueError, match="more than 1000 levels"):
            serialize(nested(levels, wrap))


@pytest.mark.parametrize(("layout", "status"), [(command, "ok"), (new_command, "bad-result")])
def test_deep_result_of_an_earlier_entry_replays_as_it_did(layout, status):
    replica = replica_of(Echo(lambda levels: nested(levels, lambda item: [item])))
    assert apply(replica, layout("r", MAX_VALUE_DEPTH + 1)).status == status


@pytest.mark.long
async def test_deep_command_is_refused_and_a_deep_answer_is_an_error(tmp_path):
    machine = Journal()
    machine.query = lambda levels: nested(levels, lambda item: [item])
    async with alone(tmp_path, machine) as node:
        assert await retried(node.execute, await retried(node.query, MAX_VALUE_DEPTH), request_id="a") == 1
        with pytest.raises(ValueError, match="1000 levels"):
            await node.execute(machine.query(MAX_VALUE_DEPTH + 1))
        with pytest.raises(ResultError, match="1000 levels"):
            await retried(node.query, MAX_VALUE_DEPTH + 1)


def test_frozendict_is_hashed_like_a_dict_at_any_place():
    frozen = [FROZEN, Box(frozendict(y={8, 0}, x=1.0)), {"key": (FROZEN,)}]
    plain = [{"a": 2, "b": 1}, Box({"x": 1, "y": {0, 8}}), {"key": [{"a": 2, "b": 1}]}]
    assert fingerprint(frozen) == fingerprint(plain)
    assert fingerprint({FROZEN}) == fingerprint({frozendict(a=2, b=1)}) != fingerprint({frozendict(a=1, b=2)})
    assert canonical(FROZEN, sorts_frozendicts=False).fingerprint == FORMAT_12_HASH


def replay_with_another_hash(layout, digest):
    replica = replica_of(log_end=1)
    replica.machine.state_digest = lambda: digest
    replica.expect(LoggedHash(DigestHash(1, b"another")))
    apply(replica, layout("r", 0))
    return replica


def test_only_a_hash_of_format_12_of_a_state_with_a_frozendict_is_ignored():
    assert not replay_with_another_hash(command, [FROZEN]).mismatch
    for layout, digest in ((command, [dict(FROZEN)]), (new_command, [FROZEN])):
        with pytest.raises(ReplayMismatch):
            replay_with_another_hash(layout, digest)


@pytest.mark.parametrize(
    ("layout", "own_hash", "logged_status", "is_mismatch"),
    [
        (command, FORMAT_12_HASH, "ok", False),
        (command, FORMAT_12_HASH, "refused", True),
        (new_command, fingerprint(dict(FROZEN)), "ok", True),
    ],
)
def test_result_with_a_frozendict_is_hashed_by_the_rules_of_its_entry(layout, own_hash, logged_status, is_mismatch):
    replica = replica_of(Echo(lambda _: FROZEN))
    apply(replica, layout("r", 0))
    assert replica.unconfirmed[0].outcome.result_hash == own_hash
    apply(replica, Receipt([Outcome(1, logged_status, b"another")]))
    assert bool(replica.mismatch) == is_mismatch


@pytest.mark.parametrize(("layout", "is_compared"), [(command, False), (new_command, True)])
def test_state_with_a_frozendict_is_not_compared_with_format_12(layout, is_compared):
    replica = replica_of()
    replica._hashes = StateHashes(lambda: 0.0)
    usual_method = replica.open_snapshot().digest().method
    replica.machine.state_digest = lambda: FROZEN
    apply(replica, layout("r", 0, asks_for_hash=True))
    assert bool(replica._hashes.unconfirmed) == is_compared
    assert (replica.open_snapshot().digest().method == usual_method) == is_compared


@pytest.mark.long
async def test_results_that_differ_only_in_their_order_are_confirmed_with_the_hash_of_format_12(tmp_path, monkeypatch):
    def note_receipts(entries):
        receipts = [record for record in map(record_of, entries) if isinstance(record, Receipt)]
        logged.extend(outcome.result_hash for receipt in receipts for outcome in receipt.outcomes)

    logged = []
    monkeypatch.setattr("telegraft.impl.node.node.FORMAT", 12)  # as each node's peer sees it
    async with running(tmp_path, count=2, election_ticks=200) as cluster:
        leader_id = await cluster.leader()
        replica = cluster.nodes[leader_id]._member.replica
        replica.on_batch.append(note_receipts)
        cluster.machines[leader_id].apply = lambda _: frozendict(a=2, b=1)
        cluster.machines[3 - leader_id].apply = lambda _: FROZEN
        assert await retried(cluster.nodes[leader_id].execute, 0, request_id="a") == FROZEN
    assert set(logged) == {FORMAT_12_HASH}
    assert not replica.is_format_13


@pytest.mark.long
async def test_retry_of_a_command_with_a_frozendict_gets_the_response_that_format_12_has_stored(tmp_path, monkeypatch):
    machine = Journal()
    async with alone(tmp_path, machine) as node:
        with monkeypatch.context() as patch:
            patch.setattr(
                "telegraft.impl.embedded.node.canonical", lambda value: canonical(value, sorts_frozendicts=False)
            )
            await retried(node.execute, {"put": FROZEN}, request_id="a")
        assert await retried(node.execute, {"put": FROZEN}, request_id="a") == 1
