"""Tests that a run is found and read however it was saved."""

import errno
import gzip
import json
import os
import shlex
from pathlib import Path

import pytest

from linearizability.saved_runs.folders import locate
from linearizability.saved_runs.tests.stores import (
    CRASHED,
    ECHOES,
    FINISHED,
    RECOVERY,
    STAMP,
    WRONG_ECHOES,
    add,
    call,
    checked,
    keep_only,
    message,
    read,
    save,
)
from telegraft.harness.chat.params import PluginParams
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.saved_runs.run_folder import create

EARLIER = "20250102T040405.000+0300"  # sorts after STAMP, but is an hour older


@pytest.fixture
def store(tmp_path):
    """A store whose newest run is the only invalid one."""
    save(tmp_path / "store", "echo", ECHOES, stamp=EARLIER)
    save(tmp_path / "store", "echo", WRONG_ECHOES)
    return tmp_path / "store"


def symlink(link, target):
    link.symlink_to(target)


def text_file(link, target):
    link.write_text(target)


def windows_text_file(link, target):
    link.write_bytes(target.replace("/", "\\").encode() + b"\r\n")


def absolute_symlink_of_another_machine(link, target):
    link.symlink_to(f"/nowhere/store/{target}")


@pytest.mark.parametrize("make", [symlink, text_file, windows_text_file, absolute_symlink_of_another_machine])
@pytest.mark.parametrize("path", ["latest", "echo/latest", ".", "echo"])
def test_links_of_every_kind_are_followed(store, make, path):
    make(store / "latest", f"echo/{STAMP}")
    make(store / "echo/latest", STAMP)
    result = checked(store / path)
    assert result["code"] == 1
    assert result["run"] == str(store / "echo" / STAMP)


def test_a_store_without_links_stands_for_its_newest_run(store):
    result = checked(store)
    assert result["run"] == str(store / "echo" / STAMP)
    assert "chose the newest run" in result["text"]


@pytest.mark.parametrize("path", ["latest", "."])
def test_the_newest_run_is_checked_if_latest_is_out_of_date(store, path):
    symlink(store / "latest", f"echo/{EARLIER}")
    result = checked(store / path)
    assert result["code"] == 1
    assert STAMP in result["run"]
    assert "latest points to an older one" in result["notes"][0]


@pytest.mark.parametrize(("target", "code"), [(EARLIER, 2), (STAMP, 1)])
def test_a_file_in_latest_is_refused_only_if_that_is_out_of_date(store, target, code):
    symlink(store / "latest", f"echo/{target}")
    assert checked(store / "latest" / "history.edn", "--model", "echo")["code"] == code


@pytest.mark.parametrize("make", [symlink, text_file, lambda link, _: None, lambda link, _: symlink(link, "latest")])
def test_a_link_that_leads_nowhere_gets_no_other_runs_verdict(store, make):
    make(store / "latest", "echo/20260101T000000.000Z")
    result = checked(store / "latest")
    assert result["code"] == 2
    assert result["error"].endswith(f"the newest is {store / 'echo' / STAMP}")
    assert checked(store)["code"] == 1


def test_folders_without_a_history_are_usage_errors(tmp_path):
    assert "holds no run" in checked(tmp_path)["error"]
    (tmp_path / "results.edn").write_text("{:valid? true}")
    assert "has no history" in checked(tmp_path)["error"]


def test_a_history_may_be_named_latest(tmp_path):
    folder = save(tmp_path, "echo", ECHOES)
    (folder / "history.txt").rename(tmp_path / "latest")
    assert checked(tmp_path / "latest", "--model", "echo")["code"] == 0


@pytest.mark.parametrize("name", ["history.edn", "history.txt", "jepsen.log"])
@pytest.mark.parametrize("is_compressed", [False, True])
@pytest.mark.parametrize(("calls", "code"), [(ECHOES, 0), (WRONG_ECHOES, 1)])
def test_any_one_file_is_enough(tmp_path, name, is_compressed, calls, code):
    folder = keep_only(save(tmp_path, "echo", calls), name)
    if is_compressed:
        (folder / f"{name}.gz").write_bytes(gzip.compress((folder / name).read_bytes()))
        (folder / name).unlink()
    assert checked(folder)["code"] == code


@pytest.mark.parametrize(("calls", "saved", "code"), [(ECHOES, "false", 0), (WRONG_ECHOES, "true", 1)])
def test_the_saved_verdict_has_no_influence(tmp_path, calls, saved, code):
    folder = save(tmp_path, "echo", calls)
    (folder / "results.edn").write_text(f"{{:valid? {saved}}}")
    assert checked(folder)["code"] == code


def test_a_finished_log_may_lack_the_end_of_a_call(tmp_path):
    log = keep_only(save(tmp_path, "echo", [*ECHOES, call("echo", 1, outcome="info")]), "jepsen.log") / "jepsen.log"
    log.write_text(log.read_text().replace("0\t:info\t:echo\t1", "Process 0 crashed"))
    assert checked(log.parent, "--availability", "some")["code"] == 0
    assert checked(log.parent)["code"] == 1


def cut(file, lines, characters=0):
    kept = file.read_text().splitlines(keepends=True)
    file.write_text("".join(kept[:lines]) + kept[lines][:characters])


@pytest.mark.parametrize("where", [(0, 0), (2, 0), (3, 0), (3, 25)])
def test_a_truncated_file_gives_way_to_a_whole_one(tmp_path, where):
    folder = save(tmp_path, "echo", ECHOES + WRONG_ECHOES)
    cut(folder / "history.edn", *where)
    result = checked(folder)
    assert result["code"] == 1
    assert result["warnings"] == ["history.edn is damaged or truncated, so it was not used"]


@pytest.mark.parametrize("where", [(0, 0), (3, 0), (3, 25)])
def test_a_truncated_run_is_never_valid(tmp_path, where):
    folder = keep_only(save(tmp_path, "echo", ECHOES + WRONG_ECHOES), "history.edn")
    cut(folder / "history.edn", *where)
    result = checked(folder)
    assert result["code"] == 3
    assert result["complete"] is False
    assert "history.edn was truncated" in result["reason"]


def test_a_violation_before_the_cut_stands(tmp_path):
    folder = keep_only(save(tmp_path, "echo", WRONG_ECHOES + ECHOES), "history.edn")
    cut(folder / "history.edn", 3, 25)
    assert checked(folder)["code"] == 1


def test_a_cut_value_is_not_taken_for_a_reply(tmp_path):
    folder = keep_only(save(tmp_path, "unique-ids", []), "history.txt")
    lines = ["0\t:invoke\t:generate\tnil", "0\t:ok\t:generate\t12", "1\t:invoke\t:generate\tnil"]
    (folder / "history.txt").write_text("\n".join([*lines, *lines[:2]]))  # the last reply was 123
    assert checked(folder)["code"] == 3


def test_the_last_read_of_an_interrupted_run_is_not_final(tmp_path):
    calls = [add(1, "broadcast"), read("[]", process=1)]
    assert checked(keep_only(save(tmp_path / "whole", "broadcast", calls), "jepsen.log"))["code"] == 1
    assert checked(keep_only(save(tmp_path / "cut", "broadcast", calls, end=""), "jepsen.log"))["code"] == 3


@pytest.mark.parametrize(("calls", "code"), [([], 3), (ECHOES, 3), (WRONG_ECHOES, 1)])
@pytest.mark.parametrize("is_maelstrom", [True, False])
def test_a_crash_is_unknown_unless_the_history_is_invalid(tmp_path, calls, code, is_maelstrom):
    end = message("Run complete, writing") + CRASHED
    result = checked(save(tmp_path, "echo", calls, end=end, is_maelstrom=is_maelstrom))
    assert result["code"] == code
    assert "the run crashed (Node n1 exited with status 3)" in result["text"]


def test_a_crash_of_jepsens_analysis_does_not_matter(tmp_path):
    end = message("Run complete, writing") + message("Analyzing...") + CRASHED
    assert checked(save(tmp_path, "echo", ECHOES, end=end))["code"] == 0


@pytest.mark.parametrize("name", ["history.edn", "history.txt"])
@pytest.mark.parametrize(("workload", "stale", "fresh"), [("g-set", "[]", "[4]"), ("g-counter", "0", "4")])
def test_every_unmarked_final_read_is_checked(tmp_path, name, workload, stale, fresh):
    def code(store, first_final):
        calls = [add(4), read(stale, process=1), RECOVERY, read(first_final, process=1), read(fresh)]
        return checked(keep_only(save(tmp_path / store, workload, calls), name))["code"]

    assert code("converged", fresh) == 0
    assert code("diverged", stale) == 1


@pytest.mark.parametrize("name", ["history.edn", "jepsen.log", "results.edn", "test.jepsen"])
def test_a_report_does_not_overwrite_a_file_of_the_run(tmp_path, name):
    folder = save(tmp_path, "echo", ECHOES)
    (folder / name).touch()
    for path in (tmp_path, folder / "history.txt"):
        assert f"is the run's {name}" in checked(path, "--html", folder / name)["error"]


def test_the_printed_command_checks_the_same_file(tmp_path):
    folder = save(tmp_path, "echo", ECHOES + WRONG_ECHOES)
    cut(folder / "history.txt", 2)
    result = checked(folder / "history.txt")
    repeated = checked(*shlex.split(result["command"].removeprefix("python -m linearizability")))
    assert result["code"] == 3
    assert repeated["reason"] == result["reason"]


@pytest.mark.parametrize(("end", "code"), [(FINISHED, 0), (CRASHED, 3)])
def test_a_run_that_has_ended_is_not_followed(tmp_path, end, code):
    result = checked(save(tmp_path, "echo", ECHOES, end=end), "--follow")
    assert result["code"] == code
    assert "the run has ended" in result["text"]


def test_a_running_test_is_followed_to_its_first_violation(tmp_path):
    calls = [call("write", "[1 2]"), call("read", "[1 nil]", "[1 3]"), call("write", "[1 4]")]
    assert checked(keep_only(save(tmp_path, "lin-kv", calls, end=""), "jepsen.log"), "--follow")["code"] == 1

    folder = keep_only(save(tmp_path, "etcd", calls, end="", is_maelstrom=False), "jepsen.log")
    assert "--follow needs one" in checked(folder, "--follow")["error"]


def test_a_file_of_a_run_is_checked_as_the_run_unless_a_model_is_given(tmp_path):
    folder = save(tmp_path, "echo", [*ECHOES, call("echo", "1", outcome="info")], options="--availability total")
    assert checked(folder / "history.txt")["class"] == "unsuccessful-operation"
    assert checked(folder / "history.txt", "--model", "echo")["code"] == 0


def telegraft_run(folder, options, *, is_finished=True):
    records = [
        {"process": 0, "type": "invoke", "f": "read", "value": {"name": "a"}},
        {"process": 0, "type": "ok", "f": "read", "value": 5},
        {"process": 0, "type": "invoke", "f": "write", "value": {"name": "a", "value": 6}},
        {"process": 0, "type": "ok", "f": "write", "value": None},
    ]
    if is_finished:
        records.append({"process": "cluster", "type": "info", "f": "end-of-run"})
    (folder / "history.jsonl").write_text("".join(json.dumps(record) + "\n" for record in records))
    (folder / "replay.txt").write_text(
        f"telegraft harness run\n\nAgain: telegraft check 'a b/history.jsonl' {options}\n"
    )
    return folder


def test_a_telegraft_run_is_checked_with_its_own_options(tmp_path):
    options = "--model register --partition name --initial 5"
    assert checked(telegraft_run(tmp_path, options))["code"] == 0
    assert checked(tmp_path, "--initial", "4")["code"] == 1
    assert checked(telegraft_run(tmp_path, options, is_finished=False))["code"] == 3


@pytest.mark.parametrize(
    ("own", "history", "code"), [("valid", "valid", 0), ("unknown", "valid", 3), ("unknown", "unknown", 0)]
)
def test_a_telegraft_run_is_not_valid_if_it_had_other_doubts(tmp_path, own, history, code):
    folder = telegraft_run(tmp_path, "--model register --partition name --initial 5")
    (folder / "verdict.json").write_text(json.dumps({"verdict": own, "history_verdict": history, "reason": "a file"}))
    result = checked(folder)
    assert result["code"] == code
    assert ("the run's own verdict is unknown" in result["text"]) == (own == "unknown")
    assert checked(folder, "--initial", "4")["code"] == 1


def test_the_options_are_found_where_the_harness_writes_them(tmp_path):
    params = PluginParams(seed=1, state_machine="program")
    folder = create(tmp_path / "my runs", params, draw_schedule(params))
    folder.history.touch()
    result = checked(tmp_path / "my runs/latest")
    assert result["chosen"] == {"model": "kv"}
    assert result["code"] == 3


@pytest.mark.parametrize(("check", "code"), [("valid", 0), ("invalid", 3), ("unknown", 3)])
def test_a_history_cannot_clear_the_check_of_its_run(tmp_path, check, code):
    folder = telegraft_run(tmp_path, "--model register --partition name --initial 5")
    saved = {"verdict": "unknown", "history_verdict": "unknown", "check": {"verdict": check}}
    (folder / "verdict.json").write_text(json.dumps(saved))
    result = checked(folder)
    assert result["code"] == code
    assert "`check` was not repeated" in result["text"]


@pytest.mark.long
@pytest.mark.parametrize("own", ["valid", "invalid", None])
@pytest.mark.parametrize("names_model", [False, True], ids=["today", "as release 0.9.0 wrote it"])
def test_a_run_with_load_is_unknown_and_names_its_own_verdict(tmp_path, own, names_model):
    description = tmp_path / "app.toml"
    description.write_text('command = "true"\nport = 80\nload = "true"\ncheck = "true"\n')
    params = params_of_system(str(description), "", (), {"seed": 1, "nodes": 1, "faults": ()})
    folder = create(tmp_path / "runs", params, draw_schedule(params))
    replay = folder.path / "replay.txt"
    assert "telegraft check" not in replay.read_text()
    if names_model:
        replay.write_text("Again: telegraft check history.jsonl --model harness.run.load_workload:LoadCalls\n")
        folder.params.unlink()
    records = [{"process": 0, "type": kind, "f": "load", "value": 1} for kind in ("invoke", "ok")]
    records.append({"process": "cluster", "type": "info", "f": "end-of-run"})
    folder.history.write_text("".join(json.dumps(record) + "\n" for record in records))
    if own:
        folder.write_json(folder.verdict, {"verdict": own, "history_verdict": "valid", "reason": "rows"})

    for words in ([folder.path], [folder.history], [folder.path, "--model", "load"]):
        result = checked(*words)
        assert (result["code"], result["verdict"]) == (3, "unknown")
        assert result["reason"].endswith(f"telegraft harness replay {folder.path}")
        assert (f"own verdict is {own} (rows)" in result["reason"]) == bool(own)
        assert "LoadCalls" not in result["reason"]
    for model in (params.model_name, "telegraft.harness.run.load_workload:LoadCalls"):
        assert checked(folder.history, "--model", model)["code"] == 3


def test_a_run_of_a_later_format_is_refused(tmp_path):
    (tmp_path / "params.json").write_text('{"format": 99}')
    result = checked(telegraft_run(tmp_path, "--model register --partition name --initial 5"))
    assert result["code"] == 2
    assert "its format is 99" in result["error"]


def test_a_built_in_model_is_found_although_the_module_that_a_run_names_has_moved(tmp_path):
    result = checked(
        telegraft_run(tmp_path, "--model linearizability.models.moved:Register --partition name --initial 5")
    )
    assert result["code"] == 0


def test_code_that_a_run_names_is_not_loaded(tmp_path):
    (tmp_path / "mine.py").write_text(f"open({str(tmp_path / 'loaded')!r}, 'w').close()")
    result = checked(telegraft_run(tmp_path, f"--model {tmp_path}/mine.py:Mine"))
    assert f"give --model {tmp_path}/mine.py:Mine" in result["error"]
    assert not (tmp_path / "loaded").exists()


def test_model_file_in_another_checkout_gets_the_options_of_the_run(tmp_path):
    (tmp_path / "mine.py").write_text("from linearizability.models.register import Register as Mine")
    folder = telegraft_run(tmp_path, "--model checks/mine.py:Mine --partition name --initial 5")
    assert checked(folder, "--model", f"{tmp_path}/mine.py:Mine")["code"] == 0


def test_a_run_that_may_not_be_read_is_not_passed_over_for_an_older_one(tmp_path, monkeypatch):
    older, newer = (tmp_path / "test" / f"2027010{day}T120000Z" for day in (1, 2))
    for folder in (older, newer):
        folder.mkdir(parents=True)
        (folder / "history.edn").touch()
    stat = os.stat

    def deny(folder):  # a mode would not stop root
        def guarded(path, **options):
            if Path(path).parent == folder:
                raise PermissionError(errno.EACCES, "Permission denied", str(path))
            return stat(path, **options)

        monkeypatch.setattr(os, "stat", guarded)

    deny(older)
    assert locate(tmp_path).folder == newer
    deny(newer)
    with pytest.raises(PermissionError, match=newer.name):
        locate(tmp_path)
