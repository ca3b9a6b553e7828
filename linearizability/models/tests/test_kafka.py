"""Tests the model ``kafka`` with a short history for each rule, and with a simulated broker that has injected bugs."""

from dataclasses import replace
from random import Random

import pytest

from linearizability import HistoryError, Outcome, Verdict, check
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.models.kafka_anomalies import CLASSES
from linearizability.tests.support import sequence


def send(offset, message, key="k"):
    return [["send", key, message]], [["send", key, [offset, message]]]


def poll(*pairs, key="k"):
    return [["poll"]], [["poll", {key: [list(pair) for pair in pairs]}]]


def txn(*steps):
    return [request for (request,), _ in steps], [reply for _, (reply,) in steps]


def by(process, steps, outcome=Outcome.OK):
    return process, ("txn", steps[0]), steps[1], outcome


def assign(process, *keys, f="assign", outcome=Outcome.OK):
    return process, (f, list(keys)), list(keys), outcome


def history(*calls):
    """Return the calls one after the other."""
    operations = sequence(*((input, output) for _, input, output, _ in calls))
    for n, (process, _, _, outcome) in enumerate(calls):
        operations[n] = replace(operations[n], process=process, outcome=outcome)
        if outcome is not Outcome.OK:
            operations[n] = replace(operations[n], output=UNKNOWN)
        if outcome is Outcome.UNKNOWN:
            operations[n] = replace(operations[n], ret=None)
    return operations


def checked(*calls):
    return check(find("kafka"), history(*calls))


A, B, C = (0, "a"), (5, "b"), (6, "c")
THREE_SENDS = [by(0, send(*A)), by(0, send(*B)), by(0, send(*C))]
ALL_POLLED = by(9, poll(A, B, C))

VIOLATIONS = {
    "inconsistent-offset": [by(0, send(0, "a")), by(1, send(0, "b")), by(2, poll((0, "a"))), by(3, poll((0, "b")))],
    "duplicate": [by(0, send(*A)), by(1, poll(A, (1, "a")))],
    "phantom": [by(0, send(*A)), by(1, poll(A, B))],
    "G1a": [by(0, send(*A), Outcome.FAIL), by(1, poll(A))],
    "precommitted-read": [by(0, txn(send(*A), poll(A)))],
    "lost-write": [*THREE_SENDS, by(1, poll(B, C))],
    "nonmonotonic-send": [by(0, send(*B)), by(0, send(*A)), by(1, poll(A, B))],
    "internal-nonmonotonic-send": [by(0, txn(send(*B), send(*A))), by(1, poll(A, B))],
    "nonmonotonic-poll": [*THREE_SENDS, by(1, poll(A, B)), by(1, poll(B, C))],
    "internal-nonmonotonic-poll": [*THREE_SENDS[:2], by(1, poll(B, A))],
    "poll-skip": [*THREE_SENDS, by(1, poll(A)), by(1, poll()), by(1, poll(C)), ALL_POLLED],
    "internal-poll-skip": [*THREE_SENDS, by(1, poll(A, C)), ALL_POLLED],
    "unseen-write": [*THREE_SENDS, assign(1, "k"), by(1, poll(A, B)), by(1, poll())],
}


def test_every_class_has_a_history():
    assert {*VIOLATIONS, "G1c"} == set(CLASSES)


@pytest.mark.parametrize("anomaly", VIOLATIONS)
def test_each_anomaly_is_found_alone(anomaly):
    result = checked(*VIOLATIONS[anomaly])
    assert result.verdict is Verdict.INVALID
    assert result.anomalies == {anomaly: 1}
    assert [example.anomaly for example in result.examples] == [anomaly]
    assert all(f"operation {op.index}" in result.reason for op in result.core)


def test_transactions_that_poll_each_other_are_a_cycle():
    one = by(0, txn(send(0, "a", "x"), poll((0, "b"), key="y")))
    other = by(1, txn(send(0, "b", "y"), poll((0, "a"), key="x")))
    result = check(find("kafka"), [replace(op, call=0, ret=9) for op in history(one, other)])
    assert result.anomalies == {"G1c": 1}
    assert {(edge.source, edge.target) for edge in result.cycle} == {(0, 1), (1, 0)}


def test_a_message_cannot_be_polled_before_its_transaction_could_commit():
    long = by(0, txn(send(0, "a", "x"), poll((0, "b"), key="y")))
    transaction, reader, sender = history(long, by(1, poll((0, "a"), key="x")), by(2, send(0, "b", "y")))
    transaction = replace(transaction, ret=sender.ret + 1)

    result = check(find("kafka"), [transaction, reader, sender])
    assert result.anomalies == {"G1c": 1}
    assert [edge[:3] for edge in result.cycle] == [(2, 0, "wr"), (0, 1, "wr"), (1, 2, "realtime")]
    assert check(find("kafka"), [transaction, replace(reader, ret=sender.ret), sender]).verdict is Verdict.VALID


def test_a_message_cannot_be_polled_before_its_send():
    assert checked(by(1, poll(A)), by(0, send(*A))).anomalies == {"phantom": 1}


@pytest.mark.parametrize(
    "calls",
    [
        [*THREE_SENDS, by(1, poll(A)), by(1, poll()), by(1, poll(B, C))],  # offsets have gaps
        [by(0, send(*A), Outcome.UNKNOWN), by(1, send(*B)), by(2, poll(B))],
        [by(0, send(*A), Outcome.UNKNOWN), by(2, poll(A))],
        [by(0, send(*A), Outcome.FAIL), by(0, send(*A)), by(2, poll(A))],
        [by(0, send(None, "a")), by(1, poll(A))],
        [by(0, send(0, "a", key=7)), by(1, poll(A, key="7"))],
        [*THREE_SENDS, by(1, poll(A, B)), assign(1, "other"), assign(1, "k"), by(1, poll(A, B, C))],
        [*THREE_SENDS, by(1, poll(A, B)), (1, ("crash", None), None, Outcome.UNKNOWN), by(2, poll(A, B, C))],
        [*THREE_SENDS, by(1, txn(send(0, "z", "y"), poll(A, B, C))), by(2, poll((0, "z"), key="y"))],
    ],
)
def test_legal_histories_are_valid(calls):
    result = checked(*calls)
    assert result.verdict is Verdict.VALID
    assert not result.warnings


@pytest.mark.parametrize("again", [assign(1, "k", "other"), assign(1, "other", outcome=Outcome.FAIL)])
def test_a_key_that_stays_assigned_keeps_its_position(again):
    result = checked(*THREE_SENDS, by(1, poll(A, B)), again, by(1, poll(A, B, C)))
    assert result.anomalies == {"nonmonotonic-poll": 1}


def test_subscriptions_allow_jumps_only_between_polls():
    subscribe = assign(1, "k", f="subscribe")
    for anomaly in ("poll-skip", "nonmonotonic-poll"):
        result = checked(subscribe, *VIOLATIONS[anomaly])
        assert result.verdict is Verdict.VALID
        assert result.allowed_anomalies == (anomaly,)
        assert checked(subscribe, *VIOLATIONS[f"internal-{anomaly}"]).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    "calls",
    [
        [assign(1, "k"), *THREE_SENDS, by(1, poll(A, B)), by(1, poll())],  # it may lag
        [*THREE_SENDS, assign(1, "k", f="subscribe"), by(1, poll(A, B)), by(1, poll())],
        [*THREE_SENDS, assign(1, "k"), by(1, poll(A, B)), by(1, ([["poll"]], [["poll"]]))],  # no result is recorded
    ],
)
def test_last_messages_without_a_final_poll_are_counted_in_a_warning(calls):
    result = checked(*calls)
    assert result.verdict is Verdict.VALID
    assert result.warnings[0].startswith("nobody polled 1 of 3 acknowledged messages")


@pytest.mark.parametrize(
    "ending",
    [
        [assign(1, "k"), by(1, poll(A, B))],
        [assign(1, "k"), by(1, poll(), Outcome.UNKNOWN), by(2, poll())],  # the new client has no keys
        [assign(1, "k"), by(1, poll(), Outcome.FAIL)],
        [assign(1, "k", outcome=Outcome.FAIL), by(1, poll())],
    ],
)
def test_final_polls_that_do_not_reach_the_end_are_unknown(ending):
    result = checked(*THREE_SENDS, by(9, poll(A, B)), *ending)
    assert result.verdict is Verdict.UNKNOWN
    assert "nobody polled 1 of 3 acknowledged messages, which may be lost" in result.reason


def test_a_history_without_polled_messages_proves_nothing():
    assert checked(assign(1, "k"), *THREE_SENDS, by(1, poll())).verdict is Verdict.UNKNOWN
    assert checked(by(0, send(*A), Outcome.UNKNOWN), by(1, poll())).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (by(0, send(1, "a")), "Send each message to a key only once"),
        (by(0, ([["send", "k"]], None)), "Give a list of steps"),
        (by(0, ([["poll"]], [])), "does not fit its request"),
        (by(0, ([["poll"]], [["poll", [1]]])), "does not fit its request"),
        (by(0, poll(("first", "a"))), "does not fit its request"),
        (by(0, ([["send", "k", "b"]], [["send", "k", [1, "c"]]])), "does not fit its request"),
        ((0, ("assign", "k"), None, Outcome.OK), "Give a list of keys"),
    ],
)
def test_malformed_operations_are_rejected(call, message):
    with pytest.raises(HistoryError, match=message):
        checked(by(0, send(*A)), call)


def simulated(seed, bug=""):
    """Run three clients against a broker with sparse offsets, lagging polls, lost replies and crashes."""
    random = Random(seed)
    logs = {"x": [], "y": []}
    next_offsets = dict.fromkeys(logs, 0)
    positions = {client: dict.fromkeys(logs, 0) for client in range(3)}
    calls = [assign(client, *logs) for client in positions]

    def strikes(name):
        return bug == name and random.random() < 0.3

    for message in range(120):
        client = random.choice(list(positions))
        key = random.choice(list(logs))
        if random.random() < 0.5:
            outcome = random.choices([Outcome.OK, Outcome.FAIL, Outcome.UNKNOWN], [6, 2, 1])[0]
            next_offsets[key] += 0 if strikes("inconsistent-offset") else random.randint(2, 3)
            is_stored = {Outcome.OK: True, Outcome.FAIL: strikes("G1a"), Outcome.UNKNOWN: message % 2}[outcome]
            if is_stored and not strikes("lost-write") and not (bug == "unseen-write" and message > 90):
                logs[key].append((next_offsets[key], message))
                if strikes("duplicate"):
                    logs[key].append((next_offsets[key] + 1, message))
            calls.append(by(client, send(next_offsets[key], message, key), outcome))
            if outcome is Outcome.UNKNOWN:
                del positions[client]
                positions[message + 10] = dict.fromkeys(logs, 0)
            continue

        start = max(0, positions[client][key] + strikes("poll-skip") - strikes("nonmonotonic-poll"))
        pairs = logs[key][start : start + random.randint(0, 4)]
        if pairs:
            positions[client][key] = start + len(pairs)
        calls.append(by(client, poll(*pairs, key=key)))

    final = [by(999, poll(*log, key=key)) for key, log in logs.items()]
    return checked(*calls, assign(999, *logs), *final, by(999, poll()))


def test_a_correct_broker_is_valid():
    for seed in range(20):
        result = simulated(seed)
        assert result.verdict is Verdict.VALID, result.reason
        assert not result.warnings


@pytest.mark.parametrize(
    "bug", ["inconsistent-offset", "duplicate", "G1a", "lost-write", "unseen-write", "poll-skip", "nonmonotonic-poll"]
)
def test_a_broker_with_an_injected_bug_is_invalid(bug):
    for seed in range(3):
        assert bug in simulated(seed, bug).anomalies
