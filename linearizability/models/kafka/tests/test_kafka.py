"""Tests the model ``kafka`` with a short history for each rule."""

import json
from dataclasses import replace

import pytest

from linearizability import HistoryError, Outcome, Verdict, check, formats, models
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.models.kafka.anomalies import CLASSES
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


def with_fields(call, fields):
    return *call, fields


def timed_out(process, *steps):
    """Return a transaction whose info record has the results of its steps."""
    return with_fields(by(process, txn(*steps), Outcome.UNKNOWN), {"value": txn(*steps)[1]})


def aborted(process, *steps):
    return with_fields(by(process, txn(*steps), Outcome.FAIL), {"value": txn(*steps)[1]})


def rebalanced(call, *keys):
    return with_fields(call, {"rebalance-log": [{"type": "revoked", "keys": []}, {"keys": list(keys)}]})


def history(*calls):
    """Return the calls one after the other."""
    operations = sequence(*((input, output) for _, input, output, *_ in calls))
    for n, (process, _, _, outcome, *fields) in enumerate(calls):
        operations[n] = replace(operations[n], process=process, outcome=outcome, details=dict(*fields) or None)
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
        [assign(2, "other"), *THREE_SENDS, by(1, poll(A, B)), by(1, poll())],  # it needs no assignment
        [*THREE_SENDS, assign(1, "k", f="subscribe"), by(1, poll(A, B)), by(1, poll())],
        [*THREE_SENDS, assign(1, "k"), by(1, poll(A, B)), by(1, ([["poll"]], [["poll"]]))],  # no result is recorded
    ],
)
def test_last_messages_that_later_polls_do_not_show_give_unknown(calls):
    result = checked(*calls)
    assert result.verdict is Verdict.UNKNOWN
    assert "nobody polled 1 of 3 acknowledged messages, which may be lost or late" in result.reason


@pytest.mark.parametrize(
    "calls",
    [
        [assign(1, "k"), *THREE_SENDS[:2], by(1, poll(A, B)), THREE_SENDS[2]],
        [assign(1, "k"), *THREE_SENDS[:2], by(1, poll(A, B)), THREE_SENDS[2], assign(1, "other"), by(1, poll())],
        [assign(1, "k"), *THREE_SENDS[:2], by(1, poll(A, B)), THREE_SENDS[2], by(2, poll())],  # it has no keys
        [assign(1, "k"), *THREE_SENDS[:2], by(1, poll(A, B)), THREE_SENDS[2], by(1, ([["poll"]], [["poll"]]))],
    ],
)
def test_last_messages_that_nobody_asked_for_are_counted_in_a_warning(calls):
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
        (with_fields(by(0, poll()), {"rebalance-log": ["k"]}), "invalid rebalance-log"),
        (with_fields(by(0, poll()), {"rebalance-log": [{"keys": "k"}]}), "invalid rebalance-log"),
        (with_fields(by(0, poll()), {"rebalance-log": [{"partitions": ["k"]}]}), "invalid rebalance-log.*partitions"),
    ],
)
def test_malformed_operations_are_rejected(call, message):
    with pytest.raises(HistoryError, match=message):
        checked(by(0, send(*A)), call)


Z = (0, "z")
Z_POLLED = by(8, poll(Z, key="y"))
WITH_OFFSETS = timed_out(0, send(*Z, "y"), send(*B))
WITHOUT_OFFSETS = by(0, txn(send(*Z, "y"), send(*B)), Outcome.UNKNOWN)


@pytest.mark.parametrize(
    ("anomaly", "calls"),
    [
        ("lost-write", [WITH_OFFSETS, by(1, send(*C)), by(2, poll(C))]),
        ("poll-skip", [by(1, send(*A)), WITH_OFFSETS, by(1, send(*C)), by(2, poll(A)), by(2, poll(C))]),
        ("inconsistent-offset", [WITH_OFFSETS, by(1, send(5, "c")), by(2, poll((5, "c")))]),
        ("unseen-write", [WITH_OFFSETS, by(1, send(*A)), assign(2, "k"), by(2, poll(A))]),
        ("unseen-write", [WITHOUT_OFFSETS, by(1, send(*C)), assign(2, "k"), by(2, poll(C))]),
    ],
)
def test_one_polled_message_commits_a_whole_transaction(anomaly, calls):
    assert checked(*calls, by(2, poll())).verdict is Verdict.VALID

    result = checked(*calls, Z_POLLED, by(2, poll()))
    (example,) = [example for example in result.examples if example.anomaly == anomaly]
    assert result.verdict is Verdict.INVALID
    assert "has an unknown outcome, but it committed" in example.sentence
    assert {0, 8} <= {op.process for op in example.core}


def test_a_final_poll_may_miss_a_transaction_that_commits_later():
    result = checked(WITHOUT_OFFSETS, assign(2, "k"), by(2, poll()), Z_POLLED)
    assert result.verdict is Verdict.UNKNOWN
    assert "nobody polled 1 of 2 committed messages" in result.reason


def test_the_earliest_poll_dates_a_commit():
    calls = [WITHOUT_OFFSETS, Z_POLLED, assign(2, "k"), by(2, poll()), by(3, poll(Z, key="y"))]
    assert checked(*calls).anomalies == {"unseen-write": 1}


@pytest.mark.parametrize("calls", [[WITH_OFFSETS, assign(2, "y")], [assign(2, "k", "y"), WITH_OFFSETS]])
def test_the_rest_of_a_transaction_is_not_due_without_a_later_assignment_of_its_key(calls):
    result = checked(*calls, Z_POLLED, by(2, poll()))
    assert result.verdict is Verdict.VALID
    assert result.warnings[0].startswith("nobody polled 1 of 2 committed messages")


@pytest.mark.parametrize(
    ("anomaly", "calls"),
    [
        ("lost-write", [by(0, txn(send(*A), send(*B)), Outcome.UNKNOWN), by(1, poll(B))]),
        ("lost-write", [by(0, send(None, "a")), by(0, send(*B)), by(1, poll(B))]),
        ("internal-nonmonotonic-send", [by(0, txn(send(*B), send(*A)), Outcome.UNKNOWN), by(1, poll(A, B))]),
    ],
)
def test_sends_without_offsets_keep_the_order_of_their_producer(anomaly, calls):
    assert checked(*calls).anomalies == {anomaly: 1}


def test_a_transaction_that_timed_out_may_follow_the_next_send_of_its_client():
    calls = [WITHOUT_OFFSETS, by(0, send(*A)), Z_POLLED]
    assert checked(*calls, by(1, poll(A))).verdict is Verdict.VALID
    assert checked(*calls, by(1, poll(A, B))).verdict is Verdict.VALID


@pytest.mark.parametrize("ended", [timed_out, aborted])
def test_polls_of_unsuccessful_operations_are_checked(ended):
    def anomalies(*calls):
        return set(checked(*THREE_SENDS, *calls, ALL_POLLED).anomalies)

    assert anomalies(ended(1, poll((7, "d")))) == {"phantom"}
    assert anomalies(ended(1, poll((7, "a")))) == {"duplicate"}
    assert anomalies(aborted(2, send(7, "d")), ended(1, poll((7, "d")))) == {"G1a"}
    assert anomalies(ended(1, send(7, "d"), poll((7, "d")))) == {"precommitted-read"}
    assert anomalies(ended(1, poll(A, C))) == {"internal-poll-skip"}
    assert anomalies(by(1, poll(A)), ended(1, poll(C))) == {"poll-skip"}
    assert anomalies(by(1, poll(A)), ended(1, poll(B)), by(1, poll(A))) == {"nonmonotonic-poll"}
    assert not anomalies(by(1, poll(A)), ended(1, poll(B)), by(1, poll(B)))


def test_a_poll_may_count_after_a_timeout_but_not_after_an_abort():
    def result(ended):
        return checked(*THREE_SENDS, by(1, poll(A)), ended(1, poll(B)), by(1, poll(C)))

    assert result(timed_out).verdict is Verdict.VALID
    assert result(aborted).anomalies == {"lost-write": 1, "poll-skip": 1}
    assert "which only failed operations polled" in result(aborted).reason


def test_an_empty_result_after_a_timeout_is_no_final_poll():
    assert checked(*THREE_SENDS, assign(1, "k"), by(1, poll(A)), timed_out(1, poll())).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("value", "verdict"),
    [
        ([["send", "k", [1, "a"]]], Verdict.INVALID),
        ([["send", "k", [1, "a"]], ["poll"]], Verdict.INVALID),
        ([["send", "k", [1, "other"]], ["poll"]], Verdict.UNKNOWN),
        (["timeout", 5], Verdict.VALID),
        (None, Verdict.VALID),
    ],
)
def test_the_steps_of_an_info_record_are_read_or_cost_the_verdict(value, verdict):
    result = checked(with_fields(by(0, txn(send(*A), poll()), Outcome.UNKNOWN), {"value": value}), by(1, poll(A)))
    assert result.verdict is verdict


@pytest.mark.parametrize(("anomaly", "second"), [("internal-nonmonotonic-poll", A), ("internal-poll-skip", C)])
def test_a_rebalance_excuses_only_its_keys_in_its_operation(anomaly, second):
    start = [*THREE_SENDS, ALL_POLLED, assign(1, "k", "y", f="subscribe")]
    jump = by(1, txn(poll(A), poll(second)))

    excused = checked(*start, rebalanced(jump, "k"))
    assert excused.verdict is Verdict.VALID
    assert excused.allowed_anomalies == (anomaly,)
    assert "rebalance-log" in excused.examples[0].sentence
    assert not excused.warnings

    assert checked(*start, rebalanced(jump, "y")).anomalies == {anomaly: 1}

    repeated = checked(*start, rebalanced(jump, "k"), jump)
    assert repeated.anomalies == {anomaly: 1}
    assert anomaly not in repeated.allowed_anomalies


@pytest.mark.parametrize("steps", [poll(), poll(A), send(*Z, "y")])
def test_a_rebalance_moves_only_the_next_poll_of_its_client(steps):
    start = [*THREE_SENDS, ALL_POLLED, by(1, poll(A)), rebalanced(by(1, steps), "k"), by(1, poll(A)), assign(3)]
    assert checked(*start).verdict is Verdict.VALID
    assert checked(*start, by(1, poll(A))).anomalies == {"nonmonotonic-poll": 1}
    assert checked(*start, by(9, poll(A))).anomalies == {"nonmonotonic-poll": 1}


@pytest.mark.parametrize(
    "start",
    [
        [assign(1, "k"), assign(2, "k", f="subscribe")],
        [assign(1, "k", f="subscribe"), assign(1, "k")],
        [assign(1, "k", f="subscribe", outcome=Outcome.FAIL)],
    ],
)
def test_a_client_without_a_subscription_may_not_jump(start):
    assert checked(*start, *VIOLATIONS["poll-skip"]).anomalies == {"poll-skip": 1}


@pytest.mark.parametrize(("seeks", "verdict"), [(True, Verdict.VALID), (False, Verdict.INVALID)])
def test_an_assignment_may_seek_to_the_beginning(seeks, verdict):
    again = with_fields(assign(9, "k"), {"seek-to-beginning?": seeks})
    assert checked(*THREE_SENDS, ALL_POLLED, again, ALL_POLLED).verdict is verdict


def test_a_file_keeps_what_the_workload_records(tmp_path):
    path = tmp_path / "history.edn"
    path.write_text("""
        {:process 0, :type :invoke, :f :send, :value [[:send 1 10] [:send :k 20]]}
        {:process 0, :type :info, :f :send, :value [[:send 1 10] [:send :k [0 20]]], :end-process? true}
        {:process 1, :type :invoke, :f :send, :value [[:send :k 21]]}
        {:process 1, :type :ok, :f :send, :value [[:send :k [1 21]]]}
        {:process 2, :type :invoke, :f :poll, :value [[:poll] [:poll]], :poll-ms 10}
        {:process 2, :type :fail, :f :poll, :value [[:poll {1 [[0 10]]}] [:poll {1 [[0 10]]}]],
         :rebalance-log ({:type :assigned, :keys [1]})}
        {:process 1, :type :invoke, :f :poll, :value [[:poll]]}
        {:process 1, :type :ok, :f :poll, :value [[:poll {:k [[1 21]]}]]}
        {:process 1, :type :invoke, :f :assign, :value [:k], :seek-to-beginning? true}
        {:process 1, :type :ok, :f :assign, :value [:k]}
        {:process 1, :type :invoke, :f :poll, :value [[:poll]]}
        {:process 1, :type :ok, :f :poll, :value [[:poll {:k [[1 21]]}]]}
    """)
    recorded = formats.read(path)

    result = check(find("kafka"), recorded.operations + recorded.failed)
    assert result.anomalies == {"lost-write": 1}
    assert result.allowed_anomalies == ("internal-nonmonotonic-poll",)
    assert not result.warnings


@pytest.mark.parametrize(("offset", "is_reported"), [(5, True), (6, False)])
def test_the_next_send_of_a_producer_needs_a_greater_offset(offset, is_reported):
    result = checked(by(0, send(*B)), by(0, send(offset, "c")), by(1, poll(B)))
    assert ("nonmonotonic-send" in result.anomalies) == is_reported


def test_unread_results_do_not_hide_two_messages_at_one_offset(tmp_path):
    steps = [("send", "ok", [["send", "k", n]], [["send", "k", [0, n]]]) for n in (1, 2)]
    steps.append(("poll", "fail", [["poll"]], [["poll", "timeout"]]))
    records = []
    for f, outcome, request, reply in steps:
        records += [{"type": "invoke", "f": f, "value": request}, {"type": outcome, "f": f, "value": reply}]
    (tmp_path / "h.jsonl").write_text("".join(json.dumps(record | {"process": 0}) + "\n" for record in records))
    history = formats.read(tmp_path / "h.jsonl")
    assert check(models.find("kafka"), [*history.operations, *history.failed]).anomaly == "inconsistent-offset"
