"""A history does not pass if the system answered no read, or accepted none of many updates."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Model, Operation, Outcome, Verdict, check
from linearizability.models import BUILT_IN, OTHER_GUARANTEES, find
from linearizability.models.keyed import Keyed
from linearizability.models.register import Register
from linearizability.online.follow import follow
from linearizability.report.minimal_history import to_json_lines
from linearizability.verdict import Decision

MANY_CALLS = 10  # not imported, so that a change of the threshold fails these tests

CASES = [
    ("register", ("write", 4), ("read", None), None, 4),
    ("map", ("put", ["k", 4]), ("get", "k"), None, 4),
    ("counter", ("add", 4), ("read", None), 0, 4),
    ("set", ("add", 4), ("read", None), [], [4]),
    ("queue", ("enqueue", 4), ("dequeue", None), None, 4),
    ("queue", ("enqueue", 4), ("drain", None), [], [4]),
    ("multi-register", ("txn", [["w", 1, 4]]), ("txn", [["r", 1, None]]), [["r", 1, None]], [["r", 1, 4]]),
]


def history(update, outcome, count, read, reply):
    updates = [
        Operation(n, n, n, n if outcome is Outcome.FAIL else None, update, outcome=outcome) for n in range(count)
    ]
    return [*updates, Operation(count, count, count, count, read, reply)]


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.UNKNOWN])
@pytest.mark.parametrize(("name", "update", "read", "unchanged", "changed"), CASES)
def test_many_updates_without_any_effect_give_unknown(name, update, read, unchanged, changed, outcome):
    result = check(find(name), history(update, outcome, MANY_CALLS, read, unchanged))
    assert result.verdict == "unknown"
    assert f"none of {MANY_CALLS} updates" in result.reason

    assert check(find(name), history(update, outcome, MANY_CALLS - 1, read, unchanged)).verdict == "valid"


@pytest.mark.parametrize(("name", "update", "read", "unchanged", "changed"), CASES[:4])
def test_an_update_that_was_seen_is_enough(name, update, read, unchanged, changed):
    assert check(find(name), history(update, Outcome.UNKNOWN, MANY_CALLS, read, changed)).verdict == "valid"


def test_an_initial_value_is_no_update_and_unanswered_reads_are_none_either():
    failed_writes = history(("write", 4), Outcome.FAIL, MANY_CALLS, ("read", None), 1)
    failed_reads = history(("read", None), Outcome.FAIL, MANY_CALLS, ("read", None), 1)
    assert check(find("register"), failed_writes, initial=1).verdict == "unknown"
    assert check(find("register"), failed_reads, initial=1).verdict == "valid"


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.UNKNOWN])
@pytest.mark.parametrize(
    ("name", "unanswered", "read", "reply"),
    [
        ("set", ("contains", 4), ("read", None), []),
        ("queue", ("peek", None), ("dequeue", None), None),
        ("multi-register", ("txn", [["r", 1, None]]), ("txn", [["r", 1, None]]), [["r", 1, None]]),
    ],
)
def test_reads_of_another_kind_are_no_updates(name, unanswered, read, reply, outcome):
    assert check(find(name), history(unanswered, outcome, MANY_CALLS, read, reply)).verdict == "valid"


READ = ("read", None)
WRITE = (("write", 4), None)
ADD = (("add", 4), None)
ENQUEUE = (("enqueue", 4), None)
PUT = (("put", ["k", "v"]), None)
READ_TXN = ("txn", [["r", 1, None]])


def txn(*steps):
    return ("txn", steps), steps


READS = [
    ("register", [WRITE], READ, 4),
    ("cas-register", [WRITE], ("cas", [4, 5]), True),
    *[(name, [PUT], ("get", "k"), "v") for name in ("kv", "kv-whole", "map")],
    ("map", [PUT], ("put_if_absent", ["k", "w"]), False),
    ("set", [ADD], ("contains", 4), True),
    *[(name, [ADD], READ, [4]) for name in ("set", "eventual-set")],
    *[(name, [ADD], READ, 4) for name in ("counter", "counter-bounds", "eventual-counter")],
    *[(name, [ENQUEUE], ("dequeue", None), 4) for name in BUILT_IN if name.endswith("queue")],
    ("queue", [ENQUEUE], ("drain", None), [4]),
    ("stack", [(("push", 4), None)], ("pop", None), 4),
    ("mutex", [], ("acquire", None), True),
    *[(name, [], ("acquire", None), 1) for name in ("fenced-lock", "lease")],
    ("unique-ids", [], ("generate", None), 1),
    ("echo", [], ("echo", 1), 1),
    ("bank", [((f, {"account": "a", "amount": 4}), None) for f in ("deposit", "withdraw")], READ, {}),
    ("bank-total", [(READ, [4, 0]), (("transfer", {"from": 0, "to": 1, "amount": 4}), None)], READ, [0, 4]),
    ("multi-register", [txn(["w", 1, 4])], ("txn", [["r", 1, None], ["w", 2, 5]]), [["r", 1, 4], ["w", 2, 5]]),
    ("list-append", [txn(["append", 1, 4])], READ_TXN, [["r", 1, [4]]]),
    ("log", [(("append", "a"), None)], ("size", None), 1),
    *[(name, [(("append", ["l", "a"]), None)], ("size", ["l", None]), 1) for name in ("logs", "joined-logs")],
    ("sparse-log", [(("append", "a"), None)], READ, [[2, "a"]]),
    ("group-log", [], ("size", None), 0),
    (
        "kafka",
        [(("assign", ["k"]), None), (("send", [["send", "k", 4]]), [["send", "k", [0, 4]]])],
        ("poll", [["poll"]]),
        [["poll", {"k": [[0, 4]]}]],
    ),
]
"""A model, some updates with their replies, and a call that reads with its correct reply."""


def calls(*given):
    """Return one call after the other. An outcome stands for a call without a reply."""
    operations = []
    for n, (request, reply) in enumerate(given):
        op = Operation(n, 0, 2 * n, 2 * n + 1, request, reply)
        if isinstance(reply, Outcome):
            ret = op.ret if reply in (Outcome.OK, Outcome.FAIL) else None
            op = replace(op, ret=ret, output=UNKNOWN, outcome=reply)
        operations.append(op)
    return operations


def test_every_built_in_model_has_an_example_of_a_read():
    assert {name for name, *_ in READS} == {*BUILT_IN, *OTHER_GUARANTEES}


@pytest.mark.parametrize(("name", "updates", "read", "reply"), READS)
def test_a_history_is_unknown_until_a_read_is_answered(name, updates, read, reply):
    for outcome in Outcome:
        result = check(find(name), calls(*updates, (read, outcome)))
        assert result.verdict == "unknown", outcome
        assert "nothing to check" in result.reason or "no final read" in result.reason

    assert check(find(name), calls(*updates, (read, Outcome.FAIL), (read, reply))).verdict == "valid"


@pytest.mark.parametrize(("name", "updates"), [case[:2] for case in READS if case[0] in BUILT_IN and case[1]])
def test_a_history_that_never_tried_to_read_is_valid(name, updates):
    result = check(find(name), calls(*updates, (updates[-1][0], Outcome.FAIL)))
    assert (result.verdict, result.warnings) == ("valid", ())


class Jobs(Model):
    """A user's queue, with a mutable state and without any hints."""

    def init(self):
        return []

    def step(self, state, input, output):
        if input != "take":
            return [[*state, input]] if output in (UNKNOWN, "ok") else []
        first = state.pop(0) if state else None
        return [state] if output in (UNKNOWN, first) else []


class LenientJobs(Jobs):
    guarantee = "anything"

    def decide(self, operations, tick):
        return Decision(Verdict.VALID, "it holds")


@pytest.mark.parametrize("model", [Jobs(), LenientJobs()])
def test_the_reads_of_a_users_model_are_inferred(model):
    puts = [("a", "ok"), ("b", "ok"), ("c", Outcome.FAIL)]
    assert check(model, calls(*puts)).verdict == "valid"
    assert check(model, calls(*puts, ("take", Outcome.FAIL))).verdict == "unknown"
    assert check(model, calls(*puts, ("take", Outcome.FAIL)), allow_vacuous=True).verdict == "valid"
    assert check(model, calls(*puts, ("take", Outcome.FAIL), ("take", "a"))).verdict == "valid"


def test_a_request_may_be_an_empty_tuple():
    assert check(Jobs(), calls(("take", None), ((), Outcome.FAIL))).verdict == "valid"


def test_a_guarantee_without_init_and_step_keeps_its_verdict():
    class Stepless(LenientJobs):
        init = step = None

    assert check(Stepless(), calls(("a", "ok"), ("b", Outcome.FAIL))).verdict == "valid"


@pytest.mark.parametrize(
    ("model", "update", "read", "unchanged"),
    [
        *[(find(name), (update, None), read, unchanged) for name, update, read, unchanged, _ in CASES],
        (find("list-append"), txn(["append", 1, 4]), READ_TXN, [["r", 1, []]]),
        (find("multi-register", level="read-committed"), txn(["w", 1, 4]), READ_TXN, [["r", 1, None]]),
        (Jobs(), ("a", "ok"), "take", None),
    ],
)
def test_reads_before_any_update_do_not_make_up_for_lost_ones(model, update, read, unchanged):
    result = check(model, calls((read, unchanged), (read, unchanged), update, (read, Outcome.FAIL)))
    assert result.verdict == "unknown"
    assert "no read was answered after an update" in result.reason

    early = calls(*[(read, Outcome.FAIL)] * MANY_CALLS, (read, unchanged), update)
    assert check(model, early).verdict == "unknown"
    assert check(model, early[1:]).verdict == "valid"


class Swap(Register):
    def step(self, state, input, output):
        return [input[1] or state] if output in (UNKNOWN, state) else []


@pytest.mark.parametrize("model", [find("register", replies="old-value"), Swap()])
def test_checked_replies_to_updates_count_as_reads(model):
    operations = calls(WRITE, (("write", 5), 4), (READ, Outcome.FAIL))
    result = check(model, operations)
    assert result.verdict == "valid"
    assert "rests on the replies to updates" in result.warnings[0]
    assert check(find("register"), operations).verdict == "unknown"


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.UNKNOWN, Outcome.OK])
@pytest.mark.parametrize("level", ["", "sequential"])
def test_a_key_that_answered_no_read_after_its_update_is_counted(level, outcome):
    def verdict(*steps):
        result = check(Keyed(find("register", level=level), "0"), calls(*steps))
        return result.verdict, tuple("1 of 2 partitions, such as key 'b'" in each for each in result.warnings)

    update = [(("write", ["a", 4]), None), (("read", ["a", None]), ["a", 4])]
    write = (("write", ["b", 4]), None)
    lost = (("read", ["b", None]), outcome)
    answered = (("read", ["b", None]), ["b", 4])
    assert verdict(*update, write, lost) == ("valid", (True,))
    assert verdict(lost, write, *update, lost) == ("valid", (True,))
    assert verdict(*update, write, lost, answered) == ("valid", ())
    assert verdict(*update, lost, write) == ("valid", ())
    assert verdict(write, *update, (("read", ["a", None]), outcome)) == ("valid", ())
    assert verdict(write, *update, (("write", ["b", 5]), Outcome.UNKNOWN)) == ("valid", ())


def test_following_a_history_without_an_answered_read_ends_unknown(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text(to_json_lines(calls(WRITE, (READ, Outcome.FAIL)))[0])

    def interrupt(seconds):
        raise KeyboardInterrupt

    _, result, _ = follow(Register(), path, sleep=interrupt)
    assert "no read was answered" in result.reason


def test_only_the_first_calls_of_an_ordinary_history_are_classified():
    asked = []

    class Counting(Register):
        def observes(self, input, output):
            asked.append(input)
            return super().observes(input, output)

    assert check(Counting(), calls(*[WRITE, (READ, 4), (READ, Outcome.FAIL)] * 50)).verdict == "valid"
    assert len(asked) < 5


def keys_read(answered, silent):
    steps = [(("write", [key, 4]), None) for key in range(answered + silent)]
    steps += [(("read", [key, None]), [key, 4] if key < answered else Outcome.UNKNOWN) for key in range(len(steps))]
    return calls(*steps)


@pytest.mark.parametrize(("answered", "silent", "verdict"), [(9, 1, "valid"), (3, 3, "valid"), (2, 3, "unknown")])
def test_the_verdict_is_unknown_if_most_keys_that_were_read_got_no_answer(answered, silent, verdict):
    result = check(Keyed(find("register"), "0"), keys_read(answered, silent))
    assert result.verdict == verdict
    assert f"in {silent} of {answered + silent} partitions" in " ".join((result.reason, *result.warnings))


def test_keys_that_were_read_only_while_empty_do_not_outweigh_the_silent_ones():
    empty = [Operation(key, 0, -2 * key, 1 - 2 * key, ("read", [key, None]), [key, None]) for key in range(10, 20)]
    assert check(Keyed(find("register"), "0"), [*empty, *keys_read(1, 2)]).verdict == "unknown"


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.UNKNOWN])
@pytest.mark.parametrize(("f", "is_final"), [("read", True), ("final-read", False)])
@pytest.mark.parametrize(("retried", "verdict"), [("a", "unknown"), ("b", "valid")])
def test_a_key_whose_final_reads_got_no_answer_gives_unknown(outcome, f, is_final, retried, verdict):
    tested = [step for key in "ab" for step in [(("add", [key, 4]), None), (("read", [key, None]), [key, 4])]]
    history = calls(*tested, ((f, ["b", None]), outcome), ((f, [retried, None]), [retried, 4]))
    history[-2:] = [replace(op, is_final=is_final) for op in history[-2:]]
    result = check(Keyed(find("counter"), "0"), history)
    assert result.verdict == verdict
    assert ("no final read of key 'b'" in result.reason) == (verdict == "unknown")

    later = Operation(99, 0, 990, 991, ("read", ["b", None]), ["b", 4])
    assert check(Keyed(find("counter"), "0"), [*history, later]).verdict == "valid"


@pytest.mark.parametrize(("outcome", "warnings"), [(Outcome.FAIL, 0), (Outcome.UNKNOWN, 1)])
def test_a_refused_update_is_no_lost_read_of_its_key(outcome, warnings):
    tested = [(("write", ["a", 4]), None), (("read", ["a", None]), ["a", 4])]
    history = calls(*tested, (("write", ["b", 4]), None), (("cas", ["b", [1, 2]]), outcome))
    assert len(check(Keyed(find("cas-register"), "0"), history).warnings) == warnings
