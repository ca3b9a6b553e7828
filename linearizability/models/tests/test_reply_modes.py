"""Tests ``--replies``: example verdicts, ignored replies, and agreement with brute force."""

import pytest

from linearizability import HistoryError, ModelError, Verdict, check
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.tests.monitor_support import assert_no_false_alarm
from linearizability.search.tests.comparison import compare_with_brute_force
from linearizability.tests.histories import SUBJECTS, Subject
from linearizability.tests.support import sequence

PUT, PAY = ("put", ["k", "a"]), ("deposit", {"account": "x", "amount": 5})

# The model, the meaning, earlier calls, a request, its right reply, and a wrong one.
CASES = [
    ("counter", "new-value", [(("add", 4), 4)], ("add", -4), 0, 4),
    ("counter", "old-value", [(("add", 4), 0)], ("add", 1), 4.0, 5),
    ("register", "old-value", [(("write", [1]), None)], ("write", 2), (1.0,), None),
    ("register", "new-value", [], ("write", 2), 2, 3),
    ("cas-register", "old-value", [(("write", 1), None)], ("cas", [1, 2]), 1, 2),
    ("cas-register", "old-value", [(("write", 1), None)], ("cas", [3, 2]), 1, 3),
    ("cas-register", "old-value", [(("write", 1), None)], ("cas", [1, 2]), [1, 2], False),
    ("map", "old-value", [(PUT, None)], ("put", ["k", "b"]), "a", None),
    ("map", "old-value", [(PUT, None)], ("delete", "k"), "a", "b"),
    ("map", "old-value", [(PUT, None)], ("put_if_absent", ["k", "b"]), "a", None),
    ("map", "changed", [(PUT, 1)], PUT, 0, 1),
    ("map", "changed", [(PUT, True)], ("delete", "k"), 1, 0),
    ("map", "changed", [(PUT, True)], ("put_if_absent", ["k", "b"]), 0, 1),
    ("kv", "new-value", [(PUT, None)], ("append", ["k", "b"]), "ab", "b"),
    ("kv", "old-value", [(PUT, "")], ("cas", ["k", ["b", "c"]]), "a", "b"),
    ("kv-whole", "old-value", [(PUT, "")], ("cas", ["k", ["b", "c"]]), "a", "b"),
    ("kv-whole", "old-value", [(PUT, "")], ("append", ["k", "b"]), "a", "ab"),
    ("set", "changed", [(("add", None), True)], ("add", None), False, True),
    ("set", "changed", [(("add", 7), 1), (("read", None), [7])], ("remove", 8), 0, 1),
    ("bank", "new-value", [(PAY, 5)], ("withdraw", {"account": "x", "amount": 5}), 0, 5),
    ("bank", "old-value", [(PAY, 0)], PAY, 5, 0),
    ("stack", "new-length", [(("push", "a"), 1)], ("push", "b"), 2, 1),
    *[
        (name, "new-length", [(("enqueue", "a"), 1)], ("enqueue", "b"), 2, 1)
        for name in ("queue", "priority-queue", "unordered-queue", "bounded-queue")
    ],
]


@pytest.mark.parametrize(("name", "meaning", "before", "requested", "right", "wrong"), CASES)
def test_replies_are_checked(name, meaning, before, requested, right, wrong):
    for fast in (True, False):
        for reply, verdict in ((right, Verdict.VALID), (wrong, Verdict.INVALID)):
            result = check(find(name, replies=meaning), sequence(*before, (requested, reply)), fast=fast)
            assert (result.verdict, result.warnings) == (verdict, ())


@pytest.mark.parametrize(
    ("name", "requested", "right", "wrong", "option"),
    [
        ("counter", ("add", 2), [2, 4, 6], [2, 4, 4], "--replies new-value"),
        ("counter", ("add", 2), [0, 2, 4], [0, 0, 4], "--replies old-value"),
        ("counter", ("add", 2), [0, 2, 4], [0, 2, "2"], "--replies old-value"),
        ("register", ("write", 1), [None, 1, 1], [None, 1, 6], "--replies old-value"),
        ("register", ("write", [1]), [None, (1,)], [None, (6,)], "--replies old-value"),
        ("kv", ("append", ["k", "v1"]), ["v1", "v1v1"], ["v1", "v1v2"], "--replies new-value"),
        ("set", ("add", 1), [True, False], [True, True], "--replies changed"),
        ("map", ("delete", "k"), [], [1, 1], "--replies changed"),
        ("map", ("delete", "k"), [None], [None, "v1"], "--replies old-value"),
        ("queue", ("enqueue", "a"), [1, 2], [1, 1], "--replies new-length"),
        ("bank", PAY, [], [9, 9], "--replies new-value"),
    ],
)
def test_ignored_replies_must_be_right_in_some_meaning(name, requested, right, wrong, option):
    def keyed(replies):
        return [((requested[0], ["x", requested[1]]), ["x", reply]) for reply in replies]

    def results(replies, meaning=""):
        yield check(find(name, replies=meaning), sequence(*[(requested, reply) for reply in replies]))
        yield check(Keyed(find(name, replies=meaning), "0"), sequence(*keyed(replies)))

    for result in [*results(right or wrong, "" if right else "ack"), *results(wrong, "ack")]:
        assert (result.verdict, result.warnings) == ("valid", ())
    with pytest.raises(HistoryError, match=f"not checked.*{option}"):
        next(results(wrong))
    with pytest.raises(HistoryError, match=f"not checked.*{option}"):
        check(Keyed(find(name), "0"), sequence(*keyed(wrong)))


def test_the_tokens_of_a_mutex_must_be_those_of_a_fenced_lock():
    def rounds(*tokens):
        return sequence(*[call for n in tokens for call in [(("acquire", None), n), (("release", n), None)]])

    assert check(find("mutex"), rounds(1, 2)).verdict == "valid"
    with pytest.raises(HistoryError, match="--model fenced-lock"):
        check(find("mutex"), rounds(2, 1))


def test_a_reply_that_the_chosen_meaning_cannot_read_is_refused():
    with pytest.raises(HistoryError, match="Record what --replies new-value expects"):
        check(find("counter", replies="new-value"), sequence((("add", 1), "7")))


@pytest.mark.parametrize(
    ("model", "calls", "verdict"),
    [
        (find("register"), [(("write", 1), "v17")], "valid"),
        (find("map"), [(("put", ["k", 5]), "v17")], "valid"),
        (find("register", level="sequential"), [(("write", 1), 7), (("read", None), 1)], "valid"),
        (find("counter"), [(("add", 1), 7), (("read", None), 2)], "invalid"),
    ],
)
def test_replies_that_cannot_change_the_verdict_get_a_warning(model, calls, verdict):
    result = check(model, sequence(*calls))
    assert result.verdict == verdict
    assert "1 reply to an update was not checked" in result.warnings[0]


@pytest.mark.parametrize("reply", [None, True, "OK", "a", ["k", "a"]])
def test_acknowledgements_and_echoes_get_no_warning(reply):
    assert check(find("kv"), sequence((PUT, reply))).warnings == ()


@pytest.mark.parametrize(("name", "meaning"), [("set", "new-value"), ("log", "changed"), ("counter", "new")])
def test_a_meaning_that_does_not_apply_is_rejected(name, meaning):
    with pytest.raises(ModelError, match="does not apply"):
        find(name, replies=meaning)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "meaning", "replies"),
    [
        ("counter", "new-value", {"add": [1, 2, 3]}),
        ("cas-register", "old-value", {"write": [None, 0, 1], "cas": [None, 0, 1]}),
        ("map", "changed", {"put": [0, 1], "delete": [0, 1]}),
        ("kv", "old-value", {"put": ["", "a", "b"], "append": ["", "a", None], "cas": ["", "a", False]}),
        ("queue", "new-length", {"enqueue": [1, 2]}),
        ("set", "changed", {"add": [0, 1], "remove": [0, 1]}),
    ],
)
def test_searches_fast_paths_and_monitors_agree_with_brute_force(name, meaning, replies, monkeypatch):
    plain = SUBJECTS[name]

    def reply(rng, requested):
        return rng.choice(replies[requested[0]]) if requested[0] in replies else plain.reply(rng, requested)

    monkeypatch.setitem(SUBJECTS, name, Subject(lambda: find(name, replies=meaning), plain.request, reply))
    compare_with_brute_force(name, range(120))
    if name != "set":
        assert_no_false_alarm(name, range(60))
