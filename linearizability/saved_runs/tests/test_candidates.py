"""Where several models fit a history, a verdict is given only if they agree."""

import json
import random
import re
import shlex

import pytest

from linearizability import Result, Verdict, check
from linearizability.history import CheckError
from linearizability.models import find
from linearizability.saved_runs.candidates import WEAKER, Candidate, compare
from linearizability.saved_runs.tests.stores import add, bare, call, checked, read
from linearizability.tests.histories import SUBJECTS, draw


@pytest.mark.parametrize("last", [read(2, final=True), call("final-read", "nil", 2)])
def test_a_final_read_does_not_select_the_weakest_model(tmp_path, last):
    path = bare(tmp_path, [add(2), read(2), read(0), last])
    error = checked(path)["error"]
    assert "--model counter (it is linearizable): invalid" in error
    assert "--model eventual-counter (only the final reads are up to date): valid" in error
    assert checked(path, "--model", "counter")["code"] == 1


def test_candidates_that_disagree_give_no_verdict(tmp_path):
    assert ": valid" in checked(bare(tmp_path, [add(1), read("[]"), call("final-read", "nil", "[1]")]))["error"]


def test_no_candidate_passes_a_final_read_without_an_answer(tmp_path):
    assert checked(bare(tmp_path, [add(1), read("[1]"), call("read", outcome="info", final=True)]))["code"] == 3


def test_a_stale_last_read_that_is_not_marked_final_gives_no_verdict(tmp_path):
    assert "invalid, if the system had converged" in checked(bare(tmp_path, [add(1), read("[]")]))["error"]


@pytest.mark.parametrize(
    ("calls", "code", "model"),
    [
        ([add(1), read("[1]")], 0, "set"),
        ([add(1), read("[]", final=True)], 1, "eventual-set"),
        ([add(1), read(1, final=True)], 0, "eventual-counter"),
        ([add(1), read(0, final=True)], 1, "eventual-counter"),
        ([add(1), call("read", outcome="fail")], 3, "set"),
        ([call("enqueue", 1), call("dequeue", "nil", 2)], 1, "unordered-queue"),
        ([call("put", '["a" "1"]'), call("get", '"a"', '"1"')], 0, "kv"),
    ],
)
def test_candidates_that_agree_give_their_verdict(tmp_path, calls, code, model):
    result = checked(bare(tmp_path, calls))
    assert (result["code"], result["model"]) == (code, model)
    assert ("the verdict is the same with" if code else "also no violation with") in result["text"]
    assert "and with" not in result["text"]

    repeated = checked(*shlex.split(result["command"].removeprefix("python -m linearizability")))
    assert repeated["reason"] == result["reason"]


@pytest.mark.parametrize(
    ("calls", "model"),
    [
        ([call("put", "[:a 1]"), call("get", ":a", 1)], "map"),
        ([call("get", '"a"', "nil"), call("put", '["a" "1"]')], "map"),
        ([call("acquire"), call("release")], "mutex"),
        ([call("write", "[1 2]"), call("write", "[3 4]"), read("[3 4]")], "register"),
        ([call("cas", "[nil 1]"), call("cas", "[1 2]")], "cas-register"),
        ([call("write", "[1 2]"), call("cas", "[[1 2] [3 4]]"), read("[3 4]")], "cas-register"),
    ],
)
def test_the_values_rule_out_candidates(tmp_path, calls, model):
    result = checked(bare(tmp_path, calls))
    assert (result["code"], result["chosen"]) == (0, {"model": model})


@pytest.mark.parametrize("shape", ["[%s %s]", "{%s %s}", "{:k %s :v %s}", "{:id %s :value %s}", "{:key %s :val %s}"])
def test_a_correct_store_is_not_blamed_as_one_register(tmp_path, shape):
    writes = [call("write", shape % ('"a"', 1)), call("write", shape % ('"b"', 2))]
    asked = shape % ('"a"', "nil")
    entry = shape % ('"a"', 1)
    for request, reply in [(asked, entry), (asked, 1), ('"a"', entry), ('"a"', 1)]:
        path = bare(tmp_path, [*writes, call("read", request, reply)])
        assert checked(path)["code"] in (0, 2), (request, reply)
        assert "to check each key separately" in checked(path, "--model", "register")["text"].lower(), (request, reply)


def test_a_single_read_among_many_writes_shows_their_keys(tmp_path):
    calls = [call("write", f"[{n} 1]") for n in range(400)]
    calls[201] = call("read", "[7 nil]", "[7 1]")
    assert checked(bare(tmp_path, calls))["partition"] == "0"


def test_the_first_element_of_a_set_is_not_taken_for_its_key(tmp_path):
    calls = [*(add(f"[0 {n}]") for n in range(3)), call("read", "[0 nil]", "[0 1 2]")]
    assert "may begin with its key or with an element" in checked(bare(tmp_path, calls))["error"]


def test_a_read_of_another_keys_value_is_not_valid_as_one_register(tmp_path):
    calls = [call("write", "[:a 1]"), call("write", "[:b 2]"), call("read", ":a", "[:b 2]")]
    assert "valid as recorded, but invalid if each request has a key" in checked(bare(tmp_path, calls))["error"]


@pytest.mark.parametrize(
    ("field", "update", "query", "chosen"),
    [
        ("key", "write", "read", {"model": "register", "partition": "key"}),
        ("key", "put", "get", {"model": "map"}),
        ("k", "write", "read", {"model": "register"}),
    ],
)
def test_a_key_beside_the_value_is_used_or_offered(tmp_path, field, update, query, chosen):
    records = []
    for f, key, value in [(update, "a", 1), (update, "b", 2), (query, "a", 1)]:
        common = {"process": 0, "f": f, field: key}
        records.append(common | {"type": "invoke", "value": value if f == update else None})
        records.append(common | {"type": "ok", "value": value})
    path = tmp_path / "calls.jsonl"
    path.write_text("".join(json.dumps(record) + "\n" for record in records))

    result = checked(path)
    assert result["chosen"] == chosen
    assert result["code"] == 0 or "give it with --partition" in result["warnings"][0]


@pytest.mark.parametrize(
    "calls", [[add(1), call("add", 2, outcome="info"), read(3), read(1), add(1)], [add(1), read(0)]]
)
def test_each_listed_verdict_is_the_one_that_its_model_gives(tmp_path, calls):
    path = bare(tmp_path, calls)
    listed = dict(re.findall(r"--model (\S+) .*: (\w+)", checked(path)["error"]))
    assert "eventual-counter" in listed
    assert listed == {model: checked(path, "--model", model)["verdict"] for model in listed}


COUNTERS = [Candidate(name) for name in ("counter-bounds", "counter", "eventual-counter")]


@pytest.mark.parametrize(("verdict", "second"), [(Verdict.VALID, "counter"), (Verdict.INVALID, "eventual-counter")])
def test_a_verdict_that_follows_from_another_is_not_checked(verdict, second):
    asked = []

    def check_as(candidate, deadline_s):
        asked.append(candidate.model)
        return Result(verdict, candidate.model, 1, 0.0)

    assert compare(COUNTERS, check_as, 60).result.verdict is verdict
    assert asked == ["counter-bounds", second]


def test_slow_candidates_share_the_deadline_and_yield_to_a_weaker_ones_violation():
    spent_s = []

    def check_as(candidate, deadline_s):
        spent_s.append(deadline_s)
        return Result(weakest if candidate is COUNTERS[-1] else Verdict.UNKNOWN, candidate.model, 1, 0.0)

    weakest = Verdict.INVALID
    assert compare(COUNTERS, check_as, 60, lambda: sum(spent_s)).result.verdict is Verdict.INVALID
    assert sum(spent_s) <= 60
    assert min(spent_s) > 0

    weakest = Verdict.VALID
    with pytest.raises(CheckError, match="--model counter: unknown"):
        compare(COUNTERS, check_as, 60)


@pytest.mark.long
@pytest.mark.parametrize("strong", WEAKER)
def test_a_weaker_model_finds_no_violation_in_a_valid_history(strong):
    valid = 0
    for seed in range(150):
        drawn = draw(random.Random(seed), SUBJECTS[strong.removesuffix("-bounds")])
        operations = [op for op in drawn if op.input[0] not in ("remove", "contains")]
        if check(find(strong), operations, explain=False).verdict is Verdict.VALID:
            valid += 1
            for weak in WEAKER[strong]:
                assert check(find(weak), operations, explain=False).verdict is not Verdict.INVALID, (weak, seed)
    assert valid > 20
