"""Tests what the command costs as a process: the modules that it loads, and its use of the garbage collector."""

import gc
import json
import subprocess
import sys
import time
from importlib.util import find_spec
from pathlib import Path

import pytest

from linearizability import formats
from linearizability.__main__ import main
from linearizability.models.keyed import Keyed
from linearizability.tests.command_line import history

MAX_OWN_MODULES = 82

UNUSED_LIBRARIES = "typer importlib.metadata importlib.resources xml hashlib shutil"
UNUSED_MODULES = (
    "online log report.page shared_output.html_document formats.edn models.queue models.kafka models.transactions"
)


def after_check(words, expression, setup=""):
    """Run ``telegraft check`` in a new process, and return the value of an expression when it exits."""
    program = f"""
import atexit, gc, json, sys
at_start = set(sys.modules)
{setup}
atexit.register(lambda: print(json.dumps({expression})))
from telegraft.impl.__main__ import main
main()
"""
    command = [sys.executable, "-P", "-c", program, "check", *words]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode in (0, 1)
    assert ended.stderr == ""
    return json.loads(ended.stdout.splitlines()[-1])


@pytest.mark.long
@pytest.mark.parametrize("words", [["valid", "--model", "register"], ["invalid"]])
def test_a_small_check_loads_only_what_it_uses(words):
    loaded = set(after_check(words, "list(sys.modules.keys() - at_start)"))
    own = {name.removeprefix("linearizability.") for name in loaded if name.startswith("linearizability.")}
    assert not loaded.intersection(UNUSED_LIBRARIES.split())
    assert all(find_spec(f"linearizability.{name}") for name in UNUSED_MODULES.split())
    assert not own.intersection(UNUSED_MODULES.split())
    assert len(own) <= MAX_OWN_MODULES


@pytest.mark.long
@pytest.mark.parametrize("young_objects", [100, 1_000_000], ids=["frozen", "not frozen"])
def test_only_the_last_history_stays_in_memory(young_objects, tmp_path):
    path = str(history(tmp_path, *[2] * 98))
    setup = f"""
from linearizability import Operation, formats
from linearizability.command import heap
heap.YOUNG_OBJECTS = {young_objects}
def read_with_cycle(*arguments, read=formats.read):
    cycle = [read(*arguments)]
    cycle.append(cycle)
    return cycle[0]
formats.read = read_with_cycle
"""
    count = "gc.unfreeze() or sum(type(each) is Operation for each in gc.get_objects())"
    assert 100 <= after_check([path] * 4 + ["--model", "register"], count, setup) < 200


@pytest.mark.long
def test_a_file_that_a_users_model_leaves_open_is_flushed_at_exit():
    Path("mine.py").write_text(
        "from linearizability.models.register import Register\nlog = open('log', 'w')\n"
        "def model():\n    log.write('called')\n    return Register()\n"
    )
    after_check(["valid", "--model", "mine.py:model"], "0")
    assert Path("log").read_text() == "called"


def test_a_call_from_a_program_leaves_its_garbage_collector_alone(monkeypatch):
    for name in ("freeze", "set_threshold", "collect"):
        monkeypatch.delattr(gc, name)
    was_enabled = gc.isenabled()
    assert main(["valid", "valid"]) == 0
    assert gc.isenabled() == was_enabled


@pytest.mark.long
@pytest.mark.parametrize(("options", "splits"), [(["--explain", "--json"], 1), (["--html", "r.html"], 2)])
def test_only_the_page_splits_the_history_again(options, splits, monkeypatch):
    calls = [("write", [key, 1]) for key in range(50)] + [("read", [0, 2]), ("write", [1, 2]), ("read", [1, 1])]
    records = [{"process": 0, "type": kind, "f": f, "value": value} for f, value in calls for kind in ("invoke", "ok")]
    Path("keyed").write_text("".join(json.dumps(record) + "\n" for record in records))
    sizes = []
    by_key = Keyed._by_key
    monkeypatch.setattr(Keyed, "_by_key", lambda model, ops: sizes.append(len(ops)) or by_key(model, ops))

    assert main(["keyed", "--model", "register", "--partition", "0", *options]) == 1
    assert sizes.count(len(calls)) == splits


def test_the_printed_time_includes_reading(monkeypatch, capsys):
    def read_slowly(*arguments, read=formats.read):
        monkeypatch.setattr(time, "monotonic", lambda: 500.0)
        return read(*arguments)

    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    monkeypatch.setattr(formats, "read", read_slowly)
    main(["valid", "--model", "register", "--json"])
    printed = capsys.readouterr()
    assert "500.00 s" in printed.err
    assert json.loads(printed.out)["total_seconds"] == 500
