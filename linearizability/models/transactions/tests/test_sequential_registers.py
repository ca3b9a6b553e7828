"""Tests sequential consistency: against a brute force, and through the command."""

import html
import json
import re
import shlex
from collections import Counter
from dataclasses import replace
from functools import cache
from itertools import count
from random import Random

import pytest

from linearizability import UNKNOWN, HistoryError, ModelError, Operation, Outcome, check
from linearizability.command.arguments import Arguments
from linearizability.command.runner import run
from linearizability.history import without_reply
from linearizability.models import find
from linearizability.models.keyed import Keyed

OTHER_WORDS = re.compile(r"transaction|lineariz|serializ|snapshot|commit|rolled|G[-012]", re.IGNORECASE)
OTHER_NAMES = re.compile(r"\bT\d|[Oo]peration #?\d")

# A call is (process, "r" or "w", key, value, outcome).
STORE_BUFFERING = [(0, "w", "x", 1, "ok"), (1, "w", "y", 2, "ok"), (0, "r", "y", None, "ok"), (1, "r", "x", None, "ok")]
STALE = [(0, "w", "x", 1, "ok"), (0, "w", "x", 2, "ok"), (1, "r", "x", 1, "ok"), (1, "r", "x", 2, "ok")]
BACKWARDS = [*STALE[:2], STALE[3], STALE[2]]


def is_sequentially_consistent(calls, initial):
    """Try every interleaving. A write of unknown outcome may follow the earlier ok calls of its process."""
    certain = frozenset(at for at, call in enumerate(calls) if call[4] == "ok")
    possible = certain | {at for at, call in enumerate(calls) if call[4] in ("unknown", "pending") and call[1] == "w"}

    @cache
    def completes(done, memory):
        if certain <= done:
            return True
        for at in possible - done:
            process, f, key, value, _ = calls[at]
            if any(other < at and calls[other][0] == process for other in certain - done):
                continue
            values = dict(memory)
            if f == "w":
                values[key] = value
            if values.get(key, initial) == value and completes(done | {at}, frozenset(values.items())):
                return True
        return False

    return completes(frozenset(), frozenset())


def random_calls(random, keys, initial):
    """Run processes that read from lagging copies. Some reads return any value of their key instead."""
    processes = random.randint(2, 4)
    loss = random.choice((0, 0.15, 0.4))
    noise = random.choice((0, 0.1, 0.4))
    states = [dict.fromkeys(keys, initial)]
    seen = [0] * processes
    calls = []
    for value in range(1, random.randint(5, 13)):
        process = random.randrange(processes)
        key = random.choice(keys)
        outcome = random.choice(("unknown", "pending", "fail")) if random.random() < loss else "ok"
        if random.random() < 0.55:
            seen[process] = random.randint(seen[process], len(states) - 1)
            calls.append((process, "r", key, states[seen[process]][key], outcome))
            continue
        failed = [call[3] for call in calls if call[1:3] == ("w", key) and call[4] == "fail"]
        if failed and not any(call[1:4] == ("w", key, failed[-1]) and call[4] != "fail" for call in calls):
            value = random.choice((value, failed[-1]))  # a retry
        calls.append((process, "w", key, value, outcome))
        if outcome == "ok" or random.random() < 0.5:
            states.append(states[-1] | {key: value})
        if outcome == "ok" and random.random() < 0.8:
            seen[process] = len(states) - 1

    for at, (process, f, key, _, outcome) in enumerate(calls):
        if f == "r" and random.random() < noise:
            values = [call[3] for call in calls if call[1:3] == ("w", key)]
            calls[at] = (process, f, key, random.choice([initial, *values] * 9 + [99]), outcome)
    return calls


def operations_of(calls, layout):
    operations = []
    for at, (process, f, key, value, outcome) in enumerate(calls):
        if layout == "kv":
            value = "" if value is None else str(value)
        sent, reply = (value, None) if f == "w" else (None, value)
        name = "write" if f == "w" else "read"
        if layout in ("kv", "map"):
            name, sent = ("put", [key, value]) if f == "w" else ("get", key)
        elif layout == "pairs":
            sent, reply = [key, sent], [key, value]
        ret = None if outcome in ("unknown", "pending") else 2 * at + 1
        op = Operation(at, process, 2 * at, ret, (name, sent), reply if outcome == "ok" else UNKNOWN, Outcome(outcome))
        operations.append(replace(op, key=key) if layout == "field" else op)
    return operations


def model_for(layout):
    name = {"one": "register", "pairs": "cas-register", "field": "register"}.get(layout, layout)
    model = find(name, level="sequential")
    return Keyed(model, "0" if layout == "pairs" else "key") if layout in ("pairs", "field") else model


def compare(seeds):
    """Count the verdicts. Only a history without a read or an acknowledged write may be unknown."""
    counts = Counter()
    for seed in seeds:
        random = Random(seed)
        layout = random.choice(("one", "pairs", "field", "kv", "map"))
        keys = "x" if layout == "one" else random.choice(("xy", "xyz"))
        start = random.choice((None, 0))
        calls = random_calls(random, keys, start)
        initial = start
        if start is not None and layout in ("kv", "map"):
            initial = dict.fromkeys(keys, "0" if layout == "kv" else 0)

        result = check(model_for(layout), operations_of(calls, layout), initial=initial, allow_vacuous=True)
        allowed = ["valid" if is_sequentially_consistent(calls, start) else "invalid"]
        if allowed == ["valid"] and {call[1] for call in calls if call[4] == "ok"} != {"r", "w"}:
            allowed.append("unknown")
        counts[str(result.verdict) if result.verdict in allowed else "disagreement"] += 1
        texts = [result.reason, *result.warnings, *(example.sentence for example in result.examples)]
        assert not OTHER_WORDS.search(" ".join(texts)), (seed, texts)
        assert not OTHER_NAMES.search(" ".join(texts)), (seed, texts)
        assert layout != "one" or "key" not in " ".join(texts), (seed, texts)
    return counts


def test_verdicts_are_those_of_a_brute_force():
    counts = compare(range(400))
    assert not counts["disagreement"]
    assert min(counts["valid"], counts["invalid"]) > 50


@pytest.mark.parametrize("layout", ["pairs", "field", "kv", "map"])
def test_keys_are_checked_together(layout):
    assert check(model_for(layout), operations_of(STORE_BUFFERING, layout)).verdict == "invalid"
    assert check(model_for(layout), operations_of(STORE_BUFFERING[:3], layout)).verdict == "valid"


def test_recorded_keys_need_no_option():
    result = check(find("register", level="sequential"), operations_of(STORE_BUFFERING, "field"))
    assert (result.verdict, result.anomaly, len(result.core)) == ("invalid", "dependency-cycle", 4)


def test_a_key_of_two_stores_is_two_registers():
    operations = operations_of([(0, "w", "x", 1, "ok"), (0, "r", "x", None, "ok")], "map")
    in_tables = [replace(op, details={"table": op.index}) for op in operations]
    assert check(Keyed(model_for("map"), "table"), in_tables).verdict == "valid"
    assert check(model_for("map"), operations).anomaly == "missed-own-write"


@pytest.mark.parametrize(("layout", "name"), [("one", "the register"), ("map", "key 'register'")])
def test_a_key_is_named_only_if_the_history_has_one(layout, name):
    calls = [(0, "w", "register", 1, "ok"), (0, "r", "register", None, "ok")]
    result = check(model_for(layout), operations_of(calls, layout))
    assert f"#1 came after #0 in process 0, but read {name} as null" in result.reason
    assert result.examples[0].labels[0].startswith("key") == (layout == "map")


@pytest.mark.parametrize("is_final", [False, True])
def test_only_a_stale_read_that_is_final_shows_a_lost_write(is_final):
    *writes, read = operations_of(STALE[:3], "one")
    result = check(model_for("one"), [*writes, replace(read, is_final=is_final)])
    assert (result.verdict, result.anomaly) == (("invalid", "lost-write") if is_final else ("valid", None))
    assert not result.warnings


def test_the_deadline_gives_no_verdict():
    calls = [call for n in range(3_000) for call in ((0, "w", "x", n, "ok"), (1, "r", "x", n, "ok"))]
    result = check(model_for("one"), operations_of(calls, "one"), deadline_s=3, clock=count().__next__)
    assert result.verdict == "unknown"


@pytest.mark.parametrize(
    ("request_", "initial", "cause"),
    [
        (
            ("cas", [2, 3]),
            None,
            "operation 4: sequential consistency is checked only for reads and writes, not for cas",
        ),
        (("write", 1), None, "operation 4: it writes 1, as operation 0 did. .* needs unique values"),
        (("write", 0), 0, "operation 4: it writes 0, which is the initial value"),
    ],
)
def test_other_histories_are_refused(request_, initial, cause):
    operations = [*operations_of(STALE, "one"), Operation(4, 0, 8, 9, request_, None)]
    with pytest.raises(HistoryError, match=cause):
        check(find("cas-register", level="sequential"), operations, initial=initial)


@pytest.mark.parametrize("outcome", ["unknown", "pending"])
@pytest.mark.parametrize("is_first", [False, True])
def test_a_write_without_a_reply_may_not_repeat_a_value(outcome, is_first):
    writes = [(0, "w", "x", 1, "ok"), (1, "w", "x", 1, outcome)][:: -1 if is_first else 1]
    calls = [*writes, (2, "w", "x", 2, "ok"), (2, "r", "x", 2, "ok")]
    with pytest.raises(HistoryError, match="it writes 1, as operation 0 did"):
        check(model_for("one"), operations_of(calls, "one"))


def test_a_key_that_is_left_out_gives_no_verdict(monkeypatch):
    model = model_for("map")
    operations = operations_of([*STALE, (2, "w", "y", 3, "ok"), (2, "r", "y", None, "ok")], "map")
    assert check(model, operations).verdict == "invalid"

    partition = model.model.partition
    monkeypatch.setattr(model.model, "partition", lambda operations: dict(list(partition(operations).items())[:1]))
    assert check(model, operations).verdict == "unknown"


@pytest.mark.parametrize(
    ("name", "options", "cause"),
    [
        ("queue", {}, "applies only to the models register, cas-register, kv, map, not to 'queue'"),
        ("multi-register", {}, "give --level strong-session-serializable"),
        ("register", {"replies": "old-value"}, "--replies old-value does not apply"),
        ("register", {"level": "sequential-consistency"}, "give --level sequential"),
    ],
)
def test_other_options_are_refused(name, options, cause):
    with pytest.raises(ModelError, match=cause):
        find(name, **{"level": "sequential"} | options)


def write_edn(path, calls):
    lines = []
    for process, f, key, value, _ in calls:
        shown = "nil" if value is None else value
        start = f"{{:process {process}, :f :{'write' if f == 'w' else 'read'}, :type"
        lines.append(f'{start} :invoke, :value ["{key}" {shown if f == "w" else "nil"}]}}\n')
        lines.append(f'{start} :ok, :value ["{key}" {shown}]}}\n')
    path.write_text("".join(lines))
    return path


@pytest.mark.parametrize("options", [{}, {"model": "register", "partition": "0"}])
@pytest.mark.parametrize(("calls", "code"), [(STALE, 0), (BACKWARDS, 1), (STORE_BUFFERING, 1)])
def test_the_command_names_the_guarantee(calls, code, options, tmp_path, capsys):
    arguments = Arguments(write_edn(tmp_path / "h.edn", calls), level="sequential", explain=True, **options)
    assert run(arguments) == code
    text = capsys.readouterr().out.replace(str(tmp_path), "")
    assert f"sequential consistency {'is violated' if code else 'holds'}" in text
    assert not OTHER_WORDS.search(text)
    assert not OTHER_NAMES.search(text)
    assert "#" not in text.splitlines()[1]  # the drawing has the sentences of the cycle
    assert ("lines 3 and 4 (#2)" in text) == ("+-> #" in text) == bool(code)

    assert run(replace(arguments, as_json=True)) == code
    fields = json.loads(capsys.readouterr().out)
    assert not OTHER_NAMES.search(json.dumps(fields))
    assert (fields["guarantee"], fields["level"]) == ("sequential consistency", "sequential")
    assert bool(fields["cycle"]) == bool(code)


def test_the_report_reproduces_a_violation_across_keys(tmp_path):
    path = write_edn(tmp_path / "h.edn", STORE_BUFFERING)
    arguments = Arguments(path, "register", partition="0", level="sequential", out=tmp_path / "h.html")
    assert run(arguments) == 1
    page = html.unescape(arguments.out.read_text())
    assert "Violation of sequential consistency: dependency cycle." in page
    section = re.search(r'<section id="contradiction".*?</section>', page, re.DOTALL)[0]
    assert 'aria-label="#0 precedes #4"' in section
    assert not OTHER_NAMES.search(section)
    assert shlex.join(["--level", "sequential", "--partition", "0"]) in page

    copy = tmp_path / "copy.jsonl"
    copy.write_text(re.search(r'<pre id="history">(.*?)</pre>', page, re.DOTALL)[1])
    assert run(replace(arguments, history=copy, out=None)) == 1


def test_jepsen_run_that_names_the_level_gets_advice(tmp_path, capsys):
    write_edn(tmp_path / "history.edn", STALE)
    (tmp_path / "jepsen.log").write_text("INFO jepsen.core: Running test:\n {:consistency-models [:sequential]}\n")
    assert run(Arguments(tmp_path)) == 1
    assert "add --level sequential" in "".join(capsys.readouterr())
    assert run(Arguments(tmp_path, level="sequential")) == 0


def test_a_final_read_without_a_reply_gives_no_verdict():
    *writes, read = operations_of(STALE[:3], "one")
    unanswered = replace(without_reply(read), index=3, process=9, is_final=True)
    result = check(model_for("one"), [*writes, read, unanswered])
    assert (result.verdict, "no final read of the register" in result.reason) == ("unknown", True)
