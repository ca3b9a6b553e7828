"""The key ``protocol``: its mistakes, the log of steps, and the verdict on it. The nodes here only sleep."""

import json
import os
import signal
from contextlib import asynccontextmanager, closing
from itertools import count
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.campaign.versions import differences, versions
from telegraft.harness.checks.commands import step_checker_process
from telegraft.harness.checks.commands import steps as step_check
from telegraft.harness.checks.tests.support import check_of, merged
from telegraft.harness.cluster.node import SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.step_log import Gap, StepLog
from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.system import Site
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import decide
from telegraft.harness.verdict.doubts import DataFileShared
from telegraft.harness.verdict.findings import Excuse
from telegraft.impl.runtime.config import ConfigError

MODEL = """
from telegraft.spec.language import Always
NEXT = {"idle": {"Write": "dirty"}, "dirty": {"Sync": "durable"}, "durable": {"Reply": "idle"}}
print("a model may print")
def initial(c): yield "idle"
def actions(c, s): return list(NEXT[s])
def step(c, s, action): return NEXT[s][action]
def properties(c): yield Always("a known phase", "test", lambda c, s: s in NEXT)
def within(c, s): return None
"""
PROTOCOL = 'protocol = "model.py"\n'
COMMAND = 'command = "true $steps"\n'


def load(folder, text, model=MODEL, client="cat"):
    (folder / "model.py").write_text(model)
    (folder / "store.toml").write_text(f'port = 1\nclient = "{client}"\n{text}')
    return adapter_for(folder / "store.toml")()


def test_steps_is_a_variable_only_with_a_protocol(tmp_path, capsys):
    site = Site(1, tmp_path / "nodes/1", {}, {}, {})
    command = 'command = "true $steps ${}steps"\n'
    assert load(tmp_path, 'command = ["true", "$steps"]\n').commands(site) == [["true", "$steps"]]
    with pytest.raises(ConfigError, match="only with the key `protocol`"):
        load(tmp_path, command)

    system = load(tmp_path, PROTOCOL + command)
    assert system.commands(site) == [["true", f"{tmp_path}/steps.jsonl", "$steps"]]
    assert not system.warnings
    assert not capsys.readouterr().out


@pytest.mark.parametrize(
    ("key", "model", "message"),
    [
        ('protocol = "tcp"\n', MODEL, "is not a file"),
        ('protocol = ""\n', MODEL, "is not a file"),
        (PROTOCOL, "def", "SyntaxError"),
        (PROTOCOL, "", "does not define initial"),
        (PROTOCOL, MODEL + "SILENT = 1", "SILENT must be"),
    ],
    ids=["missing", "empty", "syntax", "functions", "setting"],
)
def test_unusable_model_is_refused_with_its_line(tmp_path, key, model, message):
    with pytest.raises(ConfigError, match=f"line 3: `protocol`: .*{message}"):
        load(tmp_path, key + COMMAND, model)


def test_some_node_must_get_the_log(tmp_path):
    text = PROTOCOL + 'command = "true"\n'
    assert "no node gets $steps" in load(tmp_path, text).missing()
    assert not load(tmp_path, f"{text}[tier.db]\n{COMMAND}").missing()
    with pytest.raises(ConfigError, match="only nodes may log"):
        load(tmp_path, text, client="cat $steps")


def test_workers_compare_the_model(tmp_path):
    load(tmp_path, PROTOCOL + COMMAND)
    before = versions(f"{tmp_path}/store.toml")
    (tmp_path / "model.py").write_text(MODEL + "SILENT = {'Sync'}")
    assert "model.py" in differences(before, versions(f"{tmp_path}/store.toml"))[0]


def test_number_names_a_node_only_if_one_tier_logs(tmp_path):
    front, worker = (Site(number, tmp_path, {}, {}, {number: None}) for number in (1, 2))
    assert 1 in step_check.identities_of([worker])[2]
    assert 1 not in step_check.identities_of([front, worker])[2]


def append(log, *actions):
    with log.path.open("a") as file:
        file.writelines(json.dumps({"action": action}) + "\n" for action in actions)
    log.poll()


@asynccontextmanager
async def watched(folder, command=("sleep", "60")):
    """Each reading of the log's clock takes a second."""
    node = SupervisedNode(1, folder / "1.log", lambda: [command], directory=folder)
    with closing(StepLog(folder / "steps.jsonl", {1: node}, count(step=10**9).__next__)) as log:
        try:
            await node.start()
            yield node, log
        finally:
            node.kill_now()


async def wait_until(condition):
    with trio.fail_after(60):
        while not condition():
            await trio.sleep(0.01)


@pytest.mark.long
async def test_each_death_leaves_one_gap(tmp_path):
    async with watched(tmp_path) as (node, log):
        node.pause()
        append(log, "1")
        node.resume()
        await node.kill()
        await node.kill()

        await node.start()
        append(log, "2")
        node.pause()
        append(log, "3")
        await node.kill()

        await node.start()
        append(log, "4")
        log.poll()
        os.kill(node.pids[0], signal.SIGKILL)
        await wait_until(lambda: node.has_exited)
        append(log, "5")
        append(log, "6")
        node.note_crash()

        await node.start()
        await SupervisedCluster({1: node}).stop()
        append(log, "of a control")
        assert log.finish() == ""
    assert log.gaps == [Gap(1, 1, 1), Gap(1, 2, 3), Gap(1, 4, 6), Gap(1, 6, 6)]
    assert "control" not in log.path.read_text()


@pytest.mark.parametrize(("lines", "pauses", "is_buffered"), [(300, 1, True), (300, 0, False), (3, 1, False)])
def test_log_that_grows_in_blocks_seems_buffered(tmp_path, lines, pauses, is_buffered):
    with closing(StepLog(tmp_path / "steps.jsonl", {}, int)) as log:
        for _ in range(5):
            append(log, *["Write"] * lines)
            for _ in range(pauses):
                log.poll()
        assert log.seems_buffered == is_buffered


@pytest.mark.parametrize("verdict", ["valid", "invalid"])
async def test_buffered_log_is_unknown(tmp_path, monkeypatch, verdict):
    async def decide(*arguments):
        return step_check.StepCheck(verdict, "in line 2")

    monkeypatch.setattr(step_check, "run_checker", decide)
    with closing(StepLog(tmp_path / "steps.jsonl", {}, int)) as log:
        append(log, *["Write"] * 300)
        check = await step_check.check_steps(tmp_path, log, SimpleNamespace(nodes={}), tmp_path, 60, trio.move_on_after)
    assert check.verdict == "unknown"
    assert "Flush each line" in check.reason


@pytest.mark.long
async def test_gap_of_a_graceful_stop_covers_its_last_lines(tmp_path):
    script = "trap 'echo >> steps.jsonl; exit' TERM; sleep 60 & touch ready; wait"
    async with watched(tmp_path, ["sh", "-c", script]) as (node, log):
        await wait_until((tmp_path / "ready").exists)
        await node.shut_down(60)
    assert log.gaps == [Gap(1, 0, 1)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "damage"),
    [
        ("echo {} > $0", "truncated"),
        ("echo {} 1<> $0", "overwritten"),
        ("rm $0", "deleted"),
        ("cp $0 $0.new; mv $0.new $0", "replaced"),
    ],
)
async def test_log_that_was_not_only_appended_to_is_unknown(tmp_path, script, damage):
    with closing(StepLog(tmp_path / "steps.jsonl", {}, int)) as log:
        await trio.run_process(["sh", "-c", script, log.path])
        check = await step_check.check_steps(tmp_path, log, SimpleNamespace(), tmp_path, 60, trio.move_on_after)
    assert check.verdict == "unknown"
    assert damage in check.reason


@pytest.mark.parametrize(("found", "verdict"), [("valid", "unknown"), ("invalid", "invalid")])
async def test_log_that_was_cut_is_never_valid(tmp_path, monkeypatch, found, verdict):
    async def run_checker(*arguments):
        return step_check.StepCheck(found, "why")

    monkeypatch.setattr(step_check, "run_checker", run_checker)
    monkeypatch.setattr("telegraft.harness.cluster.step_log.MAX_BYTES", 5)
    with closing(StepLog(tmp_path / "steps.jsonl", {}, int)) as log:
        append(log, "Write")
        check = await step_check.check_steps(tmp_path, log, SimpleNamespace(nodes={}), tmp_path, 60, trio.move_on_after)
    assert check.verdict == verdict


def finished(result):
    check = check_of(step_check.Steps, system=SimpleNamespace(model="register", protocol=None))
    check._log = "a log"
    check._result = result
    return check


def checked(folder, actions, gaps=(), model=MODEL):
    """Line n is written before second n, and a fault begins in the second second."""
    fault = {"phase": "start", "nodes": [1], "description": "pause node 1"}
    record = {"index": 0, "time": 1_500_000_000, "process": "nemesis", "type": "info", "f": "pause", "value": fault}
    (folder / "history.jsonl").write_text(json.dumps(record) + "\n")
    (folder / "model.py").write_text(model)
    with closing(StepLog(folder / "steps.jsonl", {}, count(step=10**9).__next__)) as log:
        for action in actions:
            append(log, action)
    paths = (bytes(folder / name) for name in ("model.py", "steps.jsonl", "history.jsonl"))
    return step_checker_process.check(step_check.StepRequest(*paths, log.lines, gaps, {1: "node 1"}, {1: [1]}))


@pytest.mark.long
@pytest.mark.parametrize(
    ("actions", "gaps", "verdict", "words"),
    [
        (["Write", "Sync"], [], "valid", "2 steps"),
        (["Write", "Reply"], [], "invalid", "line 2: Reply"),
        (["Write", "Reply"], [Gap(1, 1, 1)], "unknown", "node 1"),
        (["Write", "Reply"], [Gap(1, 2, 2)], "invalid", "line 2: Reply"),
        ([], [], "unknown", "no steps"),
        (["Write", None], [], "unknown", "line 2"),
        (["Write", "Reply", None], [], "unknown", "line 3"),
    ],
)
def test_steps_decide_unless_the_history_is_invalid(tmp_path, actions, gaps, verdict, words):
    check = checked(tmp_path, actions, gaps)
    for history, expected, reason in (("valid", verdict, words), ("invalid", "invalid", "the history")):
        findings = merged(finished(check), HistoryCheck(history, "the history"))
        assert decide(findings, [])[0] == expected
        assert reason in decide(findings, [])[1]


def test_impossible_step_has_the_faults_of_its_time(tmp_path):
    assert checked(tmp_path, ["Reply", "Write"]).active_faults == []
    assert checked(tmp_path, ["Write", "Reply"]).active_faults == ["pause node 1"]


def test_exception_in_the_model_is_unknown(tmp_path):
    check = checked(tmp_path, ["Write"], model=MODEL.replace("s in NEXT", "1 / 0"))
    assert check.verdict == "unknown"
    assert "ZeroDivisionError" in check.reason


def test_mistake_in_the_model_is_unknown_with_its_evidence(tmp_path):
    fickle = "import itertools\nphases = itertools.cycle(NEXT)\ndef step(c, s, action): return next(phases)"
    check = checked(tmp_path, ["Write"], model=MODEL + fickle)
    assert check.verdict == "unknown"
    assert "Write" in check.reason
    assert "idle" in " ".join(check.evidence)


def test_shared_data_file_sets_an_impossible_step_aside(tmp_path):
    excuse = Excuse(DataFileShared(paths=["db"], nodes=[1, 2]), only=["impossible-step"])
    findings = merged(finished(checked(tmp_path, ["Reply"])), HistoryCheck("valid", ""), excuse)
    assert decide(findings, [])[0] == "unknown"
