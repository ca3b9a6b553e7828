"""A verdict is given only if it holds in each reading that the records suggest."""

import json
import time
from dataclasses import replace

import pytest

from linearizability import HistoryError, check, formats
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.recording_mistakes.tests.test_unread_fields import END_OF_RUN, calls, edn, renamed
from linearizability.recording_mistakes.tests.test_unread_fields import checked as checked
from linearizability.tests.support import sequence


def stamped(records, *instants, form=lambda instant: instant):
    return [record | {"at": form(instant)} for record, instant in zip(records, instants, strict=True)]


READ_FIRST = {None: calls(("read", None, None), ("write", 1, 1)), 1: calls(("read", None, 1), ("write", 1, 1))}

FORMS = [
    int,
    lambda n: n / 1000,
    lambda n: str(n - 15),
    lambda n: f"2027-01-01T00:00:{n}Z",
    lambda n: f"2027-01-01 00:{n}",
    lambda n: f"Tue, 05 Jan 2027 10:00:{n} GMT",
]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(
    ("seen", "claim"), [(None, "valid as recorded, but invalid"), (1, "invalid as recorded, but valid")]
)
def test_joined_logs_are_refused_if_their_clock_changes_the_verdict(checked, seen, claim, form):
    verdict, message = checked(stamped(READ_FIRST[seen], 30, 40, 10, 20, form=form), model="register")
    assert verdict == "refused"
    assert f"is {claim} if the times are those in 'at'" in message


@pytest.mark.parametrize(("encode", "options"), [(edn, {}), (json.dumps, {"follow": True, "model": "register"})])
def test_a_clock_is_found_in_any_format_and_while_following(checked, encode, options):
    assert checked([*stamped(READ_FIRST[1], 30, 40, 10, 20), END_OF_RUN], encode, **options)[0] == "refused"


def test_a_clock_is_found_in_a_long_file_with_a_lost_call(checked):
    records = calls(*[("read", None, None)] * 300, ("write", 2, 2), ("write", 1, 1))
    records[-3]["type"] = "info"
    assert checked(stamped(records, *range(30, 632), 10, 20), model="register")[0] == "refused"


@pytest.mark.parametrize(
    ("seen", "instants", "verdict"),
    [
        (None, (10, 20, 30, 40), "valid"),
        (None, (15, 40, 10, 20), "valid"),  # the calls overlap
        (None, (20, 40, 10, 20), "valid"),  # they share an instant
        (1, (10, 20, 20, 30), "invalid"),  # the lines tell more than the clock
        (None, (30, 30, 10, 10), "valid"),  # the numbers of the requests
        (None, (40, 30, 10, 20), "valid"),  # it runs backwards
        (None, (30, 40, 10, "soon"), "valid"),
        (None, (30, 40, 10, "NaN"), "valid"),
    ],
)
def test_a_field_that_is_no_clock_or_changes_nothing_keeps_the_verdict(checked, seen, instants, verdict):
    assert checked(stamped(READ_FIRST[seen], *instants), model="register")[0] == verdict


def test_a_field_that_runs_backwards_within_a_process_is_no_clock(checked):
    records = [record | {"process": 0} for record in READ_FIRST[None]]
    assert checked(stamped(records, 30, 40, 10, 20), model="register")[0] == "valid"


def test_two_numbers_that_a_call_has_from_its_start_are_no_clock(checked):
    records = [record | {"client": -record["process"], "port": 8000} for record in READ_FIRST[1]]
    assert checked(records, model="register")[0] == "invalid"


def test_dates_keep_their_time_zones_and_have_utc_without_one(checked, monkeypatch):
    times = ("12:00:30", "12:00:40", "13:00:10+01:00", "13:00:20+01:00")
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "EAST-9")
        time.tzset()
        verdict, _ = checked(stamped(READ_FIRST[None], *times, form="2027-01-01T{}".format), model="register")
    time.tzset()
    assert verdict == "refused"


def test_a_clock_does_not_matter_beside_time_or_if_the_model_knows_it(checked, tmp_path):
    records = stamped(READ_FIRST[None], 30, 40, 10, 20)
    assert checked([record | {"time": n} for n, record in enumerate(records)], model="register")[0] == "valid"

    checked(records)
    model = find("register")
    model.reads_fields = ("at",)
    assert check(model, formats.read(tmp_path / "history").operations).verdict == "valid"


def test_a_clock_is_tested_with_the_initial_value(checked):
    records = calls(("read", None, 0), ("write", 1, 1))
    assert checked(stamped(records, 15, 40, 10, 20), model="register", initial="0")[0] == "valid"
    assert checked(stamped(records, 30, 40, 10, 20), model="register", initial="0")[0] == "refused"


def without_value(records, number):
    return [
        {name: field for name, field in record.items() if name != "value" or n != number}
        for n, record in enumerate(records)
    ]


@pytest.mark.parametrize(
    ("records", "verdict"),
    [
        (without_value(calls(("write", 1, 1), ("read", None, 1)), 0), "refused"),
        (without_value(calls(("write", 1, 1), ("read", None, None)), 0), "refused"),
        (without_value(calls(("write", 1, 1), ("read", 1, None)), 3), "refused"),
        (without_value(calls(("write", 1, 1), ("read", None, 2)), 0), "invalid"),
        (without_value(calls(("write", 1, 1), ("write", 2, 2), ("read", None, 2)), 0), "valid"),
    ],
)
def test_a_misplaced_value_is_refused_if_it_changes_the_verdict(checked, records, verdict):
    assert checked(records, model="register", replies="ack")[0] == verdict


def test_the_argument_of_a_lost_call_may_be_misplaced_too(checked):
    records = without_value(calls(("write", 1, 1), ("read", None, 1)), 0)
    records[1]["type"] = "info"
    assert checked(records, model="register")[0] == "refused"


@pytest.mark.parametrize("partition", ["", "key"])
def test_a_checked_reply_is_no_misplaced_argument(checked, partition):
    records = without_value(without_value(calls(("add", 1, 1), ("add", 1, 2), ("read", None, 2)), 0), 2)
    keyed = [record | {"key": "x"} for record in records]
    assert checked(keyed, model="counter", replies="new-value", partition=partition)[0] == "valid"


@pytest.mark.parametrize(
    ("seen", "error", "verdict"), [(1, "timeout", "refused"), (3, "timeout", "invalid"), (1, None, "invalid")]
)
def test_an_ok_call_with_an_error_is_refused_if_it_causes_the_violation(checked, seen, error, verdict):
    records = calls(("write", 1, 1, {"by": 1}), ("write", 2, 2, {"error": error}), ("read", None, seen))
    assert checked(records, model="register")[0] == verdict


@pytest.mark.parametrize(("replies", "verdict"), [((1, 2, 2), "refused"), ((1, 2, 3), "valid")])
def test_a_weaker_model_is_not_chosen_because_it_ignores_replies(checked, replies, verdict):
    assert checked(calls(*[("add", 1, reply) for reply in replies], ("read", None, 3)))[0] == verdict


def test_an_error_changes_nothing_in_a_history_without_invocations(checked):
    records = calls(("write", 1, 1), ("write", 2, 2, {"error": "slow"}), ("read", None, 1))
    completions = [record | {"process": 0} for record in records[1::2]]
    assert checked(completions, model="register", level="sequential")[0] == "invalid"


PAIRS = [(("write", [1, 5]), None), (("write", [2, 6]), None)]
ROWS = [(("write", {"row": 1, "value": 5}), None), (("write", {"row": 2, "value": 6}), None)]


def acquire(name, reply=None):
    return ("acquire", name), reply


def appends(*positions):
    return [(("append", f"m{n}"), position) for n, position in enumerate(positions)]


@pytest.mark.parametrize(
    ("name", "steps", "advice"),
    [
        ("register", [*PAIRS, (("read", 1), 5)], "in a field 'key'"),
        ("register", [*ROWS, (("read", {"row": 1}), 5)], "--partition row"),
        ("log", appends(0, 1), "add 1 to each"),
    ],
)
def test_a_history_that_is_valid_in_another_reading_is_refused(name, steps, advice):
    with pytest.raises(HistoryError, match="invalid as recorded, but valid if") as refused:
        check(find(name), sequence(*steps))
    assert advice in refused.value.advice


@pytest.mark.parametrize(
    ("name", "steps", "verdict"),
    [
        ("unique-ids", [(("generate", 1), 1), (("generate", None), 1)], "invalid"),
        ("register", [*PAIRS, (("read", None), [1, 5])], "invalid"),
        ("register", [*PAIRS, (("read", [1, 5]), [1, 5])], "invalid"),  # the recorder has copied the reply
        ("register", [*ROWS, (("read", None), {"row": 1, "value": 5})], "invalid"),
        ("register", [*ROWS, (("read", {"row": 1}), {"row": 2, "value": 6})], "valid"),
        ("register", [(("write", [1, 5]), None), (("read", [1, None]), [1, 5])], "valid"),
        ("log", appends(0, 1, 1), "invalid"),
        ("log", appends(0), "invalid"),
        ("mutex", [acquire("ann"), acquire("bob", False)], "valid"),
    ],
)
def test_a_verdict_that_holds_in_each_reading_has_no_warning(name, steps, verdict):
    result = check(find(name), sequence(*steps))
    assert (result.verdict, result.warnings) == (verdict, ())


@pytest.mark.parametrize(
    ("name", "steps"),
    [
        ("mutex", [acquire("ann"), acquire("bob")]),
        ("mutex", [acquire({"id": "ann"}), acquire({"id": "bob"})]),
        ("fenced-lock", [acquire("ann", 1), (("release", 1), None), acquire("bob", 1)]),
        ("unique-ids", [(("generate", "n1"), 1), (("generate", "n2"), 1)]),
        ("queue", [(("dequeue", "n1"), None), (("enqueue", 1), None), (("dequeue", "n2"), None)]),
        ("register", [*PAIRS, (("read", "n1"), [1, 5])]),
    ],
)
def test_an_argument_that_no_update_has_is_a_hint_beside_the_violation(name, steps):
    result = check(find(name), sequence(*steps))
    assert result.verdict == "invalid"
    assert "which was not read. If it names one of several objects" in result.warnings[0]


@pytest.mark.parametrize("name", ["seq", "line_no", "attempt", "requests", "items_sent", "times_retried"])
@pytest.mark.parametrize(("seen", "verdict"), [(None, "valid"), (1, "invalid")])
def test_numbers_under_another_name_are_no_clock_but_dates_are(checked, name, seen, verdict):
    def records(form):
        return renamed(stamped(READ_FIRST[seen], 30, 40, 10, 20, form=form), "at", name)

    assert checked(records(int), model="register")[0] == verdict
    assert checked(records("202701{}".format), model="register")[0] == verdict
    assert checked(records("2027-01-01T00:00:{}Z".format), model="register")[0] == "refused"


@pytest.mark.parametrize("name", ["ts", "@timestamp", "walltime", "createdAt", "mono_ns", "EPOCH-MS", "t0", "mono"])
def test_numbers_under_the_name_of_a_time_are_a_clock(checked, name):
    assert checked(renamed(stamped(READ_FIRST[None], 30, 40, 10, 20), "at", name), model="register")[0] == "refused"


SUCCESSES = [
    200,
    204.0,
    "201 Created",
    "accepted",
    "+OK",
    "UPDATE 1",
    {"status": 202},
    {"ok": True, "node": "n1", "error": None},
    {"type": "write_ok"},
    {"ETag": "a7", "ResponseMetadata": {"HTTPStatusCode": 200, "RetryAttempts": 0}},
]


@pytest.mark.parametrize("reply", SUCCESSES)
@pytest.mark.parametrize(
    ("name", "update", "query", "wrong"),
    [
        ("register", ("write", 200), ("read", None), None),
        ("counter", ("add", 200), ("read", None), 0),
        ("queue", ("enqueue", 200), ("dequeue", None), None),
        ("map", ("put", ["k", 200]), ("get", "k"), None),
    ],
)
def test_a_status_acknowledges_an_update(name, update, query, wrong, reply):
    assert check(find(name), sequence((update, reply), (query, 200))).verdict == "valid"
    assert check(find(name), sequence((update, reply), (query, wrong))).verdict == "invalid"


@pytest.mark.parametrize(
    "reply",
    [
        "409 Conflict",
        {"status": 409},
        {"status": "full", "id": 4},
        {"ok": False, "id": 4},
        {"ok": True, "applied": False},
        {"status": 200, "error": "full"},
        {"ok": True, "value": 2},
        {"reason": "full"},
        {"status": 200, "locked": False},
        {"status": 200, "body": {"Error": "full"}},
        {"ok": 1, "writeErrors": [{"code": 11000}]},
        {"error_id": 7},
        "UPDATE 0",
        "not_ok",
    ],
)
def test_a_reply_that_may_deny_the_update_is_refused(reply):
    with pytest.raises(HistoryError, match="which this model does not recognize"):
        check(find("register"), sequence((("write", 1), reply), (("read", None), None)))


@pytest.mark.parametrize(("sent", "reply"), [(False, {"ok": False}), (409, {"status": 409}), ("a", {"error": "a"})])
def test_a_denial_that_equals_the_written_value_is_no_echo(sent, reply):
    with pytest.raises(HistoryError, match="which this model does not recognize"):
        check(find("register"), sequence((("write", sent), reply)))
    assert check(find("register"), sequence((("write", sent), {"value": sent}))).verdict == "valid"


@pytest.mark.parametrize("reply", [200, {"succeeded": True}])
def test_a_status_acknowledges_a_compare_and_set(reply):
    assert check(find("cas-register"), sequence((("cas", [None, 1]), reply), (("read", None), 1))).verdict == "valid"


@pytest.mark.parametrize(
    ("model", "steps"),
    [
        (find("mutex"), [acquire(None, 200), acquire(None, False), (("release", None), 204)]),
        (find("queue"), [(("enqueue", 1), 202), (("enqueue", 2), "ok"), (("dequeue", None), 1)]),
        (find("map"), [(("put", ["k", "a"]), {"id": 7}), (("put", ["k", "b"]), None), (("get", "k"), "b")]),
        (find("map"), [(("put", ["k", "a"]), 1), (("put", ["k", "b"]), 1), (("delete", "k"), 1), (("get", "k"), None)]),
        (find("register"), [(("write", {"on": False}), {"on": False, "at": 7}), (("read", None), {"on": False})]),
        (Keyed(find("register"), "0"), [(("write", ["x", 1]), 200), (("read", ["x", None]), ["x", 1])]),
    ],
)
def test_the_usual_replies_of_real_services_get_a_verdict(model, steps):
    assert check(model, sequence(*steps)).verdict == "valid"


def test_a_total_inside_an_object_is_a_result():
    with pytest.raises(HistoryError, match="not checked"):
        check(find("counter"), sequence(*[(("add", 2), {"ok": True, "total": 2})] * 2))


def test_new_values_that_pass_through_a_status_are_still_results():
    steps = [(("add", 100), 100), (("add", 100), 200), (("add", 100), 200)]
    with pytest.raises(HistoryError, match="not checked"):
        check(find("counter"), sequence(*steps))


def test_revisions_are_no_values_although_later_writes_have_them():
    steps = [(("write", value), value + 1) for value in range(1, 9)]
    assert check(find("register"), sequence(*steps, (("read", None), 8))).verdict == "valid"


def test_a_reading_that_reaches_a_limit_confirms_nothing():
    lost = [replace(op, process=op.index, ret=99) for op in sequence(*[(("add", n), 1000 + n) for n in range(2, 6)])]
    assert check(find("counter", replies="ack"), lost, max_configurations=50).verdict == "valid"
    with pytest.raises(HistoryError, match="replies to updates were not checked"):
        check(find("counter"), lost, max_configurations=50)


@pytest.mark.parametrize("gap", range(6))
def test_a_clock_counts_although_one_record_lacks_it(checked, gap):
    records = stamped(calls(("write", 1, 1), ("read", None, 1), ("write", 2, 2)), 1, 2, 7, 8, 3, 4)
    del records[gap]["at"]
    decides = gap not in (2, 4)  # without the time of its call, the read or the second write may come earlier
    assert (checked(records, model="register")[0] == "refused") == decides


def test_numbers_in_strings_may_be_results_too(checked):
    records = calls(*[("add", 1, reply) for reply in "122"], ("read", None, 3))
    assert checked(records, model="counter")[0] == "refused"
