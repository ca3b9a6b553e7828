"""How long a replica recognizes the retry of a command."""

from random import Random

import pytest
from msgspec import msgpack

from telegraft.embedded import Refused, ResultError
from telegraft.impl.embedded.recent_ids import GENERATION_MS, RETENTION_MS
from telegraft.impl.embedded.responses import anonymous_id
from telegraft.impl.embedded.tests.clusters import Journal, alone, retried
from telegraft.impl.embedded.tests.test_replica import apply, command, new_command, replica_of
from telegraft.impl.raft.messages import Entry

KEPT = 3
START_MS = 10**12 + 17


class Caller:
    """Sends commands to a replica, which it moves to a new process after each."""

    def __init__(self):
        self.replica = replica_of()
        self.entropy = Random(0)

    def send(self, request_id, value=0, after_ms=0, layout=new_command):
        fields = {"keep_responses": KEPT, "seen_index": self.replica.applied_index, "time_ms": START_MS + after_ms}
        response = apply(self.replica, layout(request_id or anonymous_id(1, self.entropy), value, **fields))
        self.replica = replica_of(source=self.replica)
        return response

    def send_others(self, count, *, named, **options):
        for _ in range(count):
            self.send(f"other {self.replica.applied_index}" if named else None, **options)

    @property
    def payments(self):
        return self.replica.machine.applied.count("pay")


@pytest.mark.parametrize(
    ("named", "anonymous", "after_ms", "payments", "has_result"),
    [
        (KEPT - 1, 10, 100 * RETENTION_MS, 1, True),
        (KEPT, 10, RETENTION_MS, 1, False),
        (KEPT, 0, RETENTION_MS + 1, 2, True),
    ],
)
def test_id_is_forgotten_only_when_it_is_both_old_and_not_among_the_last(
    named, anonymous, after_ms, payments, has_result
):
    caller = Caller()
    caller.send("invoice", "pay")
    caller.send_others(named, named=True)
    caller.send_others(anonymous, named=False)
    retry = caller.send("invoice", "pay", after_ms)
    assert (retry.status, bool(retry.value), caller.payments) == ("ok", has_result, payments)


def test_steady_traffic_keeps_every_id_for_ten_minutes_and_none_for_over_eleven():
    step_ms = GENERATION_MS // 2
    caller = Caller()
    for number in range(40):
        caller.send(str(number), after_ms=number * step_ms)

    recent = caller.replica._responses.recent
    ages_ms = [(39 - number) * step_ms for number in range(40) if recent.find(str(number))]
    assert set(ages_ms) >= set(range(0, RETENTION_MS + 1, step_ms))
    assert max(ages_ms) <= RETENTION_MS + GENERATION_MS


def test_earlier_entries_evict_as_they_did_and_the_first_new_one_protects_the_ids_that_are_left():
    caller = Caller()
    for _ in range(2):
        caller.send_others(KEPT, named=False, layout=command)
        caller.send("invoice", "pay", layout=command)
    assert caller.payments == 2

    caller.send(None)
    caller.send_others(KEPT, named=True, layout=command)  # as from a leader that has yet to hear of the upgrade
    caller.send("invoice", "pay", RETENTION_MS)
    assert caller.payments == 2


def test_many_stored_responses_get_the_new_rules_off_the_event_loop(monkeypatch):
    monkeypatch.setattr("telegraft.impl.embedded.replica.MAX_QUICK_ADOPTION_IDS", KEPT - 1)
    old, new = ([Entry(9, 1, msgpack.encode(layout("r", 0)))] for layout in (command, new_command))
    caller = Caller()
    caller.send_others(KEPT, named=True, layout=command)
    assert (caller.replica.is_quick(old), caller.replica.is_quick(new)) == (True, False)
    caller.send(None)
    assert caller.replica.is_quick(new)


def test_captured_ids_are_compared_and_do_not_change_afterward():
    first, second = replica_of(), replica_of()
    apply(first, new_command("a", 0))
    apply(second, new_command("b", 0))
    captured = first.open_snapshot()
    data = captured.data
    apply(first, new_command("c", 0, time_ms=1))
    assert captured.data == data
    assert captured.digest() != second.open_snapshot().digest()


@pytest.mark.long
async def test_retry_without_a_stored_result_still_tells_what_became_of_the_command(tmp_path):
    machine = Journal()
    async with alone(tmp_path, machine, keep_responses=1) as node:
        await retried(node.execute, "pay", request_id="invoice")
        with pytest.raises(Refused, match="no, at 1"):
            await retried(node.execute, "refuse", request_id="refused")
        await retried(node.execute, "other", request_id="other")

        with pytest.raises(ResultError, match=r"was applied.*keep_responses"):
            await retried(node.execute, "pay", request_id="invoice")
        with pytest.raises(Refused, match="no longer stored"):
            await retried(node.execute, "refuse", request_id="refused")
        with pytest.raises(ValueError, match="different command"):
            await retried(node.execute, "pay more", request_id="invoice")
    assert machine.items == ["pay", "other"]
