"""Runs the command that a report shows on the history that it shows."""

import html
import importlib
import json
import re
import shlex
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from linearizability import UNKNOWN, History, Model, check
from linearizability.models import BUILT_IN, OTHER_GUARANTEES, find
from linearizability.models.keyed import Keyed
from linearizability.models.register import Register
from linearizability.report import write_report
from linearizability.report.check_command import PLACEHOLDER, check_command
from linearizability.report.minimal_history import to_json_lines
from linearizability.tests.support import sequence, sequential

SOURCE = """
from linearizability.models.keyed import Keyed
from linearizability.models.register import Register

class Doubling(Register):  # it inherits the name of a model that accepts the history
    def step(self, state, input, output):
        return [2 * input[1]] if input[0] == "write" else super().step(state, input, output)

def keyed():
    return Keyed(Doubling(), "key")
"""

CALLS = [("write", 1, None), ("read", None, 1)]


@pytest.fixture
def own_module(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("Al's models").mkdir()
    Path("Al's models/doubling.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path / "Al's models")
    yield importlib.import_module("doubling")
    del sys.modules["doubling"]


def repeated_verdict(run):
    page = Path("report.html").read_text()
    Path("contradiction.jsonl").write_text(html.unescape(re.search(r'<pre id="history">([^<]*)', page)[1]))
    words = shlex.split(html.unescape(re.search(r'<code id="command">([^<]*)', page)[1]))
    return json.loads(run(*words[2:], "--json").stdout).get("verdict")


@pytest.mark.parametrize(
    ("key", "options"),
    [
        (None, ["Al's models/doubling.py:Doubling"]),
        (None, ["doubling:Doubling", "--initial", "4"]),
        ("x", ["doubling:Doubling", "--partition", "key"]),
        ("x", ["Al's models/doubling.py:keyed"]),
    ],
)
def test_the_command_of_a_check_loads_the_users_model(run, own_module, key, options):
    Path("h.jsonl").write_text(to_json_lines(sequential(CALLS, key))[0])
    run("h.jsonl", "--html", "report.html", "--model", *options)
    assert repeated_verdict(run) == "invalid"


@pytest.mark.parametrize("key", [None, "x"])
def test_the_command_of_write_report_loads_the_users_model(run, own_module, key):
    model = own_module.keyed() if key else own_module.Doubling()
    history = History("h", tuple(sequential(CALLS, key)))
    write_report(Path("report.html"), model, history, check(model, history.operations))
    assert repeated_verdict(run) == "invalid"


def test_the_command_works_in_the_folder_of_the_report(run, own_module, monkeypatch):
    Path("h.jsonl").write_text(to_json_lines(sequential(CALLS))[0])
    Path("out/today").mkdir(parents=True)
    run("h.jsonl", "--html", "out/today/report.html", "--model", "Al's models/doubling.py:Doubling")
    monkeypatch.chdir("out/today")
    assert repeated_verdict(run) == "invalid"


class Sized(Register):
    def __init__(self, size=1):
        self.size = size


@pytest.mark.parametrize(
    ("model", "words"),
    [
        (Keyed(find("counter", replies="new-value"), "a b"), "--partition 'a b' --replies new-value h --model counter"),
        (find("multi-register", level="serializable"), "--level serializable h --model multi-register"),
        (find("multi-register"), "h --model multi-register"),
        (Sized(), f"h --model {__name__}:Sized"),
        (Sized(2), f"h --model {PLACEHOLDER}"),
        (type("Local", (Register,), {})(), f"h --model {PLACEHOLDER}"),
        (Keyed(Keyed(Register(), "a"), "b"), f"h --model {PLACEHOLDER}"),
    ],
)
def test_the_command_selects_the_same_model_or_says_that_it_cannot(model, words):
    command = check_command("check", "h", model)
    assert command.line == f"check {words} --explain"
    assert (PLACEHOLDER in command.advice) == (PLACEHOLDER in words)


def test_every_built_in_model_is_selected_by_its_name():
    for name in (*BUILT_IN, *OTHER_GUARANTEES):
        assert check_command("check", "h", find(name)).line.endswith(f" h --model {name} --explain")


def test_an_option_that_the_caller_gave_is_not_repeated():
    assert check_command("check --partition 0", "h", Keyed(Register(), "0")).line.count("--partition") == 1


class Request(NamedTuple):
    name: str
    amount: int


class Total(Model):
    def init(self):
        return 0

    def step(self, state, input, output):
        return [state + input.amount] if output in (UNKNOWN, state) else []


def test_a_report_has_no_command_if_a_file_cannot_hold_the_inputs(tmp_path):
    history = History("h", tuple(sequence((Request("add", 1), 0), (Request("add", 1), 0))))
    write_report(tmp_path / "report.html", Total(), history, check(Total(), history.operations))
    assert 'id="command"' not in (tmp_path / "report.html").read_text()
