"""Runs the examples in the user guide and the README, and checks their tables of models and formats."""

import io
import json
import os
import queue
import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import settings
from hypothesis.stateful import run_state_machine_as_test

from linearizability import Outcome, Verdict, check, formats, models

MANUAL = Path(__file__).resolve().parents[2] / "docs/histories"
PYTHON_PAGE = (MANUAL / "python.md").read_text(encoding="utf-8")
MODELS_PAGE = (MANUAL / "models.md").read_text(encoding="utf-8")
FORMATS_PAGE = (MANUAL / "formats.md").read_text(encoding="utf-8")
README = (Path(__file__).resolve().parents[1] / "README.md").read_text(encoding="utf-8")
"""What those see who have installed this package alone."""

EXAMPLES = re.findall(r"```python\n(.*?)```", PYTHON_PAGE + FORMATS_PAGE, re.DOTALL)


def code_with(fragment: str) -> str:
    """Return the first example that contains this text."""
    return next(code for code in EXAMPLES if fragment in code)


def code_of_the_model() -> str:
    return code_with("class Counter")


def test_example_model_accepts_sums_and_rejects_a_lost_add(tmp_path: Path) -> None:
    names: dict[str, Any] = {}
    exec(code_of_the_model(), names)
    calls = [("add", 2, None), ("read", None, 2), ("add", 3, None), ("read", None, 5)]
    lines: list[dict[str, Any]] = []
    for f, request, reported in calls:
        for type, value in (("invoke", request), ("ok", reported)):
            index = len(lines)
            lines.append({"index": index, "time": index, "process": 0, "type": type, "f": f, "value": value})
    path = tmp_path / "history.jsonl"

    def verdict() -> Verdict:
        path.write_text("".join(json.dumps(line) + "\n" for line in lines))
        return check(names["Counter"](), formats.read(path).operations).verdict

    assert verdict() is Verdict.VALID
    lines[-1]["value"] = 2
    assert verdict() is Verdict.INVALID


def test_the_recorded_example_is_valid(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    lines = [line.strip() + "\n" for line in FORMATS_PAGE.splitlines() if line.startswith('    {"index"')]
    path.write_text("".join(lines))
    history = formats.read(path)
    assert len(history.operations) == 2
    assert check(models.find("register"), history.operations).verdict is Verdict.VALID


def test_a_custom_log_becomes_a_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    log = "0.001 client=0 call write 7\n0.002 client=0 done write 7\n"
    log += "0.0031 client=1 call read null\n0.0042 client=1 done read 7\n"
    log += "0.005 client=0 call write 8\n0.9 client=0 lost write 8\n"
    monkeypatch.setattr(sys, "stdin", io.StringIO(log))
    exec(code_with("LINE = "), {})
    path = tmp_path / "history.jsonl"
    path.write_text(capsys.readouterr().out)
    operations = formats.read(path).operations
    assert [op.outcome for op in operations] == [Outcome.OK, Outcome.OK, Outcome.UNKNOWN]
    assert check(models.find("register"), operations).verdict is Verdict.VALID


@pytest.mark.long
def test_hypothesis_example_accepts_a_queue_and_rejects_a_stack() -> None:
    names: dict[str, Any] = {"__name__": "example"}
    exec(code_with("RuleBasedStateMachine"), names)
    few = settings(max_examples=5, stateful_step_count=6, database=None, derandomize=True)
    run_state_machine_as_test(names["QueueMachine"], settings=few)
    names["queue"] = SimpleNamespace(Queue=queue.LifoQueue, Empty=queue.Empty)
    with pytest.raises(AssertionError, match="not linearizable"):
        run_state_machine_as_test(names["QueueMachine"], settings=settings(few, max_examples=100))


def test_operations_made_in_memory_are_checked(capsys: pytest.CaptureFixture[str]) -> None:
    names: dict[str, Any] = {}
    exec(code_with("Outcome.UNKNOWN)"), names)
    assert names["result"].verdict is Verdict.INVALID
    assert capsys.readouterr().out.startswith("invalid ")


def code_of_the_tests() -> list[str]:
    return [code for code in EXAMPLES if "(linearizable)" in code]


@pytest.mark.long
def test_fixture_example_fails_only_with_a_broken_counter(tmp_path: Path) -> None:
    """The fixture as the page shows it, with the model of the page; and with a counter that loses an update."""
    (tmp_path / "my_package.py").write_text(
        code_of_the_model().replace("class Counter", "class CounterModel") + COUNTER
    )
    for number, code in enumerate(code_of_the_tests()):
        (tmp_path / f"test_{number}.py").write_text(code)
    assert run_pytest(tmp_path) == (0, "")
    (tmp_path / "my_package.py").write_text(
        code_of_the_model().replace("class Counter", "class CounterModel")
        + COUNTER.replace("return self.n", "return 3")
    )
    exit_code, message = run_pytest(tmp_path)
    assert exit_code == 1
    assert message.splitlines()[0] == "not linearizable (5 operations, model CounterModel)"
    assert (
        len(re.findall(r"^operation \d+, process \d+ +\|", message, re.MULTILINE)) == message.count("operation ") // 2
    )


COUNTER = """

class Counter:
    def __init__(self):
        self.n = 0

    def add(self, value):
        self.n += value

    def read(self):
        return self.n
"""


def run_pytest(folder: Path) -> tuple[int, str]:
    """Return pytest's exit code for this folder, and its first failure message."""
    command = [sys.executable, "-P", "-m", "pytest", "-p", "linearizability.pytest_plugin", "-p", "no:cacheprovider"]
    environment = os.environ | {
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONPATH": os.pathsep.join((str(folder), str(Path(__file__).resolve().parents[2]))),
    }
    done = subprocess.run(
        [*command, "--rootdir", str(folder), str(folder)],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    found = re.search(r"\n_+ test_\w+ _+\n(.*?)\n=", done.stdout, re.DOTALL)
    return done.returncode, found[1] if found is not None else ""


@pytest.mark.long
def test_readme_examples_give_the_stated_verdicts(tmp_path: Path) -> None:
    """The example history is invalid, the example model finds a lost update, and the example test passes."""
    path = tmp_path / "history.jsonl"
    history = "".join(line.strip() + "\n" for line in README.splitlines() if line.startswith('    {"index"'))
    path.write_text(history)
    assert len(check(models.find("register"), formats.read(path).operations).core) == 2
    model, tests = re.findall(r"```python\n(.*?)```", README, re.DOTALL)
    names: dict[str, Any] = {}
    exec(model, names)
    path.write_text(history.replace('"write"', '"add"').replace('"read", "value": null', '"read", "value": 0'))
    assert names["verdict"](path)[0] is Verdict.INVALID
    (tmp_path / "test_queue.py").write_text(tests)
    assert run_pytest(tmp_path) == (0, "")


def test_every_model_and_format_is_documented() -> None:
    for name in models.BUILT_IN:
        assert f"`{name}`" in MODELS_PAGE, name
    for name in formats.FORMATS:
        assert f"`{name}`" in FORMATS_PAGE, name


def test_the_guide_names_the_module_of_each_built_in_class() -> None:
    table = PYTHON_PAGE.partition("| module in `linearizability.models` |")[2].partition("\n\n")[0]
    rows = [re.findall(r"`([\w.]+)`", row) for row in table.splitlines()[2:]]
    documented = {f"linearizability.models.{module}:{name}" for module, *classes in rows for name in classes}
    classes = map(models.built_in_class, models.BUILT_IN | models.OTHER_GUARANTEES)
    assert documented == {f"{kind.__module__}:{kind.__name__}" for kind in classes}
