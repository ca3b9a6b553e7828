"""Tests which options are chosen for a run or a history, and how the choice is shown."""

import shlex

import pytest

from linearizability import Operation
from linearizability.models.transactions.levels import LEVELS
from linearizability.saved_runs.choices import LEVEL_SYNONYMS
from linearizability.saved_runs.maelstrom import WORKLOADS, _reads_after_recovery
from linearizability.saved_runs.tests.stores import (
    ECHOES,
    RECOVERY,
    WRONG_ECHOES,
    add,
    bare,
    call,
    checked,
    keep_only,
    read,
    save,
)


def keyed_register(value):
    return [call("write", "[1 2]"), call("cas", "[1 [2 3]]"), call("write", "[2 4]"), call("read", "[1 nil]", value)]


def kafka(messages):
    sends = [call("send", f'[[:send "k" {n}]]', f'[[:send "k" [{n} {n}]]]') for n in (1, 2)]
    polls = [call("assign", '["k"]'), call("poll", "[[:poll]]", f'[[:poll {{"k" {messages}}}]]')]
    return [*sends, *polls, call("crash", outcome="info")]


def transactions(write, value):
    return [call("txn", f"[[{write} 1 7]]"), call("txn", "[[:r 1 nil]]", f"[[:r 1 {value}]]", process=1)]


def converging(f, amount, value):
    return [add(amount, f), RECOVERY, read(value, final=True)]


RUNS = {
    "echo": (ECHOES, WRONG_ECHOES),
    "unique-ids": [[call("generate", "nil", 1), call("generate", "nil", second)] for second in (2, 1)],
    "broadcast": [converging("broadcast", 1, value) for value in ("[1]", "nil")],
    "g-set": [converging("add", 1, value) for value in ("[1]", "[]")],
    "g-counter": [converging("add", 2, value) for value in (2, 1)],
    "pn-counter": [converging("add", -2, value) for value in (-2, 0)],
    "lin-kv": [keyed_register(value) for value in ("[1 3]", "[1 4]")],
    "kafka": [kafka(messages) for messages in ("[[1 1] [2 2]]", "[[2 2]]")],
    "txn-list-append": [transactions(":append", value) for value in ("[7]", "[]")],
    "txn-rw-register": [transactions(":w", value) for value in (7, "nil")],
}
"""A valid and an invalid run of each workload."""

STALE_READ = RUNS["txn-rw-register"][1]


@pytest.mark.parametrize("workload", WORKLOADS)
@pytest.mark.parametrize("code", [0, 1])
def test_every_workload_is_checked_without_options(tmp_path, workload, code):
    folder = save(tmp_path, workload, RUNS[workload][code])
    renamed = folder.rename(tmp_path / "copy")  # only the log names the workload
    assert checked(renamed)["code"] == code
    renamed.rename(folder)
    result = checked(keep_only(folder, "history.txt"))  # only the folder does
    assert result["code"] == code
    assert result["class"] != "unsuccessful-operation"
    assert result["chosen"]["model"] == WORKLOADS[workload].model


@pytest.mark.parametrize("workload", WORKLOADS)
def test_the_operations_alone_show_the_same_model(tmp_path, workload):
    result = checked(bare(tmp_path, RUNS[workload][0]))
    assert result["code"] == 0
    assert result["model"] == WORKLOADS[workload].model
    assert result["partition"] == (WORKLOADS[workload].partition or None)
    assert result["run"] is None


@pytest.mark.parametrize(
    ("calls", "options"),
    [
        ([add(1), read("#{}"), read("#{1}")], ["set", "eventual-set"]),
        (
            [add("[:a 1]"), call("read", "[:a nil]", "[:a 0]"), call("read", "[:a nil]", "[:a 1]")],
            ["counter", "counter-bounds", "eventual-counter"],
        ),
        ([call("enqueue", 1), call("enqueue", 2), call("dequeue", "nil", 2)], ["queue", "unordered-queue"]),
        ([call("acquire", "nil", 2), call("release", 2), call("acquire", "nil", 1)], ["mutex", "fenced-lock"]),
        ([call("put", '["a" "1"]'), call("get", '"b"', '""')], ["kv", "map"]),
        ([call("txn", "[[:w 1 1] [:append 2 1]]")], ["list-append", "multi-register"]),
    ],
)
def test_between_guarantees_the_user_decides(tmp_path, calls, options):
    for path in (bare(tmp_path, calls), save(tmp_path, "g-set", calls, is_maelstrom=False)):
        result = checked(path)
        assert result["code"] == 2
        assert all(f"--model {option} (" in result["error"] for option in options)


def test_unknown_operations_show_no_model(tmp_path):
    assert "Select one with --model" in checked(bare(tmp_path, [call("launch")]))["error"]

    folder = save(tmp_path / "store", "rockets", [call("launch")], is_maelstrom=False)
    error = checked(tmp_path / "store")["error"]
    assert all(part in error for part in (str(folder), "(launch)", "FILE.py:CLASS"))


def test_reads_and_writes_that_list_steps_are_transactions(tmp_path):
    calls = [call("write", "[[:w 1 1]]"), call("read", "[[:r 1 nil] [:r 2 nil]]", "[[:r 1 1] [:r 2 nil]]")]
    assert checked(bare(tmp_path, calls))["model"] == "multi-register"


def test_a_reply_without_its_key_is_blamed_on_the_client(tmp_path):
    error = checked(bare(tmp_path, keyed_register(3)))["error"]
    assert "operation 6: read has the reply 3" in error
    assert "Correct the client" in error


@pytest.mark.parametrize(
    "calls",
    [
        [call("write", "[:k 1]"), call("write", "[:k 2]"), call("read", "[:k nil]", "[:k #{1 2}]")],
        [call("write", "[:k [nil 3]]", "[:k [1 3]]"), call("read", "[:k nil]", "[:k [1 3]]")],
        [call("write", '"a"'), read('{:id 0, :name "a"}')],
    ],
)
def test_reads_of_collections_that_nobody_wrote_show_no_register(tmp_path, calls):
    result = checked(bare(tmp_path, calls))
    assert result["code"] == 2
    assert "If the object is a register, give --model register" in result["error"]


@pytest.mark.parametrize(
    ("calls", "code"),
    [
        ([call("write", "[1 2 3]"), read("[1 2 3]"), read("[4]")], 1),
        ([call("write", "#{1}"), call("cas", "[#{1} #{2}]"), read("#{2}")], 0),
        ([call("write", 1), read(2)], 1),
    ],
)
def test_a_register_may_hold_collections_or_return_wrong_values(tmp_path, calls, code):
    assert checked(bare(tmp_path, calls))["code"] == code


def test_a_bank_needs_its_starting_balances(tmp_path):
    transfer = call("transfer", "{:from 0, :to 1, :amount 2}")
    assert "--model bank, and the starting balances with --initial" in checked(bare(tmp_path, [transfer]))["error"]


def test_a_folders_name_counts_only_if_the_operations_fit(tmp_path):
    folder = keep_only(save(tmp_path, "broadcast", RUNS["lin-kv"][0]), "history.edn")
    assert checked(folder)["chosen"] == {"model": "cas-register", "partition": "0"}


def test_a_folders_name_does_not_count_if_the_log_names_another_workload(tmp_path):
    calls = [add(1), read(0), read(1, final=True)]
    assert checked(save(tmp_path, "g-counter", calls, options="-w lin-counter"))["code"] == 2


def test_what_is_inferred_about_a_maelstrom_run_is_said(tmp_path):
    text = checked(keep_only(save(tmp_path, "g-set", RUNS["g-set"][0]), "history.txt"))["text"]
    assert "judging by its folder" in text
    assert "took the last read of each client as final" in text


def test_a_given_model_wins_and_still_gets_its_partition(tmp_path):
    calls = [add("[:a 1]"), call("read", "[:a nil]", "[:a #{}]"), call("read", "[:a nil]", "[:a #{1}]")]
    folder = save(tmp_path, "sets", calls, is_maelstrom=False)
    assert checked(folder, "--model", "set")["code"] == 1
    result = checked(folder, "--model", "eventual-set")
    assert result["code"] == 0
    assert result["chosen"] == {"partition": "0"}


@pytest.mark.parametrize(
    "settings",
    [
        {"options": "--consistency-models read-committed"},
        {"options": "--consistency-models=read-uncommitted,read-committed"},
        {"test_map": ":consistency-models (:read-committed)"},
        {"test_map": ":consistency-models\n [:read-committed\n  :read-uncommitted]"},
        {"test_map": ":consistency-models (:PL-2 :PL-1)"},
        {"test_map": ":expected-consistency-model :read-committed"},
    ],
)
def test_the_level_comes_from_the_log(tmp_path, settings):
    folder = save(tmp_path, "txn-rw-register", STALE_READ, **settings)
    result = checked(folder)
    assert result["code"] == 0
    assert result["level"] == "read-committed"
    assert checked(folder, "--level", "strict-serializable")["code"] == 1


def test_every_synonym_is_a_level():
    assert set(LEVEL_SYNONYMS.values()) <= LEVELS.keys()


@pytest.mark.parametrize("levels", [":serializable :strong-read-committed", ":cursor-stability"])
def test_levels_that_no_single_one_covers_need_the_option(tmp_path, levels):
    folder = save(tmp_path, "txn-rw-register", STALE_READ, test_map=f":consistency-models [{levels}]")
    assert "Select one with --level" in checked(folder)["error"]
    assert checked(folder, "--level", "serializable")["code"] == 0


def test_the_default_level_is_named(tmp_path):
    assert "chose --level strict-serializable: it is the default" in checked(bare(tmp_path, STALE_READ))["text"]


def test_register_transactions_with_repeated_values_get_no_level(tmp_path):
    result = checked(bare(tmp_path, transactions(":w", 7) * 2))
    assert result["code"] == 0
    assert result["chosen"] == {"model": "multi-register"}


SOME_TIMEOUTS = [*(call("generate", "nil", n) for n in range(3)), call("generate", outcome="info")]


@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ({}, 0),
        ({"test_map": ":availability nil"}, 0),
        ({"test_map": ":availability :total"}, 1),
        ({"test_map": ":availability 0.75"}, 0),
        ({"options": "--availability 0.76"}, 1),
    ],
)
def test_availability_comes_from_the_log(tmp_path, settings, code):
    folder = save(tmp_path, "unique-ids", SOME_TIMEOUTS, **settings)
    assert checked(folder)["code"] == code
    assert checked(folder, "--availability", "none")["code"] == 0


def test_without_a_log_the_required_availability_is_not_known(tmp_path):
    folder = keep_only(save(tmp_path, "unique-ids", SOME_TIMEOUTS), "history.edn")
    assert "--availability" in checked(folder)["warnings"][0]


@pytest.mark.parametrize("outcome", ["fail", "info"])
@pytest.mark.parametrize("options", ["", "--availability 0.5"])
def test_maelstrom_requires_every_echo(tmp_path, outcome, options):
    folder = save(tmp_path, "echo", [*ECHOES * 3, call("echo", 1, outcome=outcome)], options=options)
    assert checked(folder)["class"] == "unsuccessful-operation"
    assert checked(folder, "--availability", "some")["code"] == 0


def test_a_similar_option_does_not_make_a_run_maelstroms(tmp_path):
    folder = save(tmp_path, "ids", SOME_TIMEOUTS, options="--bin-dir /opt", is_maelstrom=False)
    assert checked(folder)["chosen"] == {"model": "unique-ids"}


@pytest.mark.parametrize("outcome", ["fail", "info"])
def test_maelstrom_requires_a_success_of_each_type(tmp_path, outcome):
    calls = [*RUNS["lin-kv"][0][2:3], call("read", "[2 nil]", "[2 4]"), call("cas", "[2 [4 5]]", outcome=outcome)]
    result = checked(save(tmp_path, "lin-kv", calls))
    assert result["code"] == 1
    assert result["class"] == "unsuccessful-operation"
    assert result["guarantee"] == "availability"
    assert result["anomalies"] == {"unsuccessful-operation": 1}
    assert result["reason"].startswith("availability is violated: no 'cas' succeeded")
    assert checked(save(tmp_path, "etcd", calls, is_maelstrom=False))["code"] == 0


@pytest.mark.parametrize("availability", ["1.5", "most", "1/0", "nan", "1e999999999"])
def test_an_invalid_availability_is_a_usage_error(tmp_path, availability):
    assert "invalid --availability" in checked(bare(tmp_path, ECHOES), "--availability", availability)["error"]


@pytest.mark.parametrize("calls", [RUNS["lin-kv"][1], [call("read", "[1 nil]", outcome="info")]])
def test_every_output_says_what_was_chosen(tmp_path, calls):
    save(tmp_path / "my store", "lin-kv", calls, options="--password hunter2")
    reports = {option: tmp_path / option.strip("-") for option in ("--html", "--junit", "--markdown")}
    result = checked(tmp_path / "my store", *(word for pair in reports.items() for word in pair))
    for output in (result["text"], " ".join(result["notes"]), *(path.read_text() for path in reports.values())):
        assert "--model cas-register --partition 0: this is Maelstrom" in output
        assert "hunter2" not in output

    assert result["command"] in reports["--markdown"].read_text()
    repeated = checked(*shlex.split(result["command"].removeprefix("python -m linearizability")))
    assert repeated["reason"] == result["reason"]
    assert repeated["chosen"] == {}


@pytest.mark.parametrize(("pause_ns", "is_final"), [(8_999_999_999, False), (9_000_000_000, True)])
def test_a_closing_read_is_final_after_a_pause_of_nine_seconds(pause_ns, is_final):
    last = Operation(1, 0, pause_ns, pause_ns + 1, ("read", None), [])
    assert _reads_after_recovery([Operation(0, 0, 0, 1, ("add", 4), None), last]) == [last] * is_final
