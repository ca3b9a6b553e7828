"""A mistake in an adapter or a workload is reported with its method or attribute, never as a crash of the harness."""

import io
import json
import re

import pytest
from typer.testing import CliRunner

from telegraft.harness.cli import harness_app
from telegraft.harness.run.adapter import clients
from telegraft.harness.run.tests.conclusion import concluded
from telegraft.harness.systems.clusters.system_cluster import _supervised_node
from telegraft.harness.systems.registry import SystemUnusable, version_of
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.scripted_system import params_for
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.verdict.checker_process import check_history

ADAPTER = """
import asyncio, sys
from telegraft.harness.workloads.built_in_workloads import Mix
from telegraft.harness.systems import Request
from telegraft.harness.systems.tests.table_system import Table

class Operations(Mix):
    {workload}

class Mine(Table):
    {adapter}
"""
LINES = {"workload": 8, "adapter": 11}
DEFAULTS = {"workload": "pass", "adapter": "def workload(self): return Operations({'read': 1, 'write': 1}, 'register')"}


def write_adapter(folder, owner, code):
    path = folder / "mine.py"
    path.write_text(ADAPTER.format_map(DEFAULTS | {owner: code}))
    return str(path)


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "code"),
    [
        *(
            ("adapter", f"def {method}(*_): sys.exit(0)")
            for method in ("version", "commands", "is_healthy", "leader", "set_up", "connect", "ask")
        ),
        ("adapter", "def version(self): raise KeyError"),
        ("adapter", "def commands(self): pass"),
        ("adapter", "async def commands(*_): pass"),
        *(
            ("adapter", f"def commands(*_): return {result}")
            for result in (None, [], ["sleep", "60"], [["sleep", None]], [["./absent"]])
        ),
        ("adapter", "def supervised_node(*_): pass"),
        ("adapter", "def leader(*_): return [1]"),
        ("adapter", "def ask(*_): raise MemoryError"),
        ("adapter", "async def ask(*_): raise asyncio.CancelledError"),
        ("adapter", "def ask(*_): return [object()]"),
        ("adapter", "def ask(*_): return b'1'"),
        ("workload", "def generate(*_): return ('read', 'a')"),
        ("workload", "def generate(*_): return Request('write', 'a', object())"),
        ("workload", "def watch(*_): sys.exit(0)"),
        ("workload", "def observe(self): pass"),
        ("workload", "def keys_of(*_): return 1"),
        ("workload", "def keys_of(*_): yield 1 / 0"),
    ],
)
def test_a_mistake_during_the_run_is_unknown_and_names_its_method_and_line(owner, code, tmp_path, monkeypatch):
    async def check_in_subprocess(*_):
        return VALID

    monkeypatch.setattr(clients, "check_in_subprocess", check_in_subprocess)
    adapter = write_adapter(tmp_path, owner, code)
    arguments = ["run", "--system", adapter, "--nodes", "1", "--no-report", "--json", "--out", str(tmp_path)]
    result = CliRunner().invoke(harness_app, arguments)

    assert result.exit_code == 3, result.output
    reason = json.loads(result.stdout)["reason"]
    method = re.search(r"def (\w+)", code)[1]
    assert f"`{method}` of the {owner}" in reason
    assert f"(mine.py, line {LINES[owner]})" in reason
    assert "the harness failed" not in result.stdout


@pytest.mark.parametrize(
    ("owner", "code"),
    [
        ("adapter", "ports = ('client')"),
        ("adapter", "ports = ()"),
        ("adapter", "models = ()"),
        ("adapter", "options = ['fast']"),
        ("adapter", "uncut = None"),
        ("adapter", "patience_s = '60'"),
        ("adapter", "operation_timeout_s = 0"),
        ("adapter", "has_leader = None"),
        ("adapter", "capabilities = {}"),
        ("adapter", "data_files = ('/data/*',)"),
        ("workload", "reads = None"),
    ],
)
def test_an_attribute_of_the_wrong_form_is_named_before_the_run(owner, code, tmp_path):
    with pytest.raises(SystemUnusable, match=f"`{code.split()[0]}` of the {owner} must be"):
        params_for(write_adapter(tmp_path, owner, code), faults=())


@pytest.mark.parametrize(("reply", "expected"), [(5, "`ask` of the adapter (table_system.py"), (None, "1 of 1 ack")])
def test_a_set_that_is_not_read_as_a_list_gets_an_explained_verdict(reply, expected, tmp_path):
    history = io.BytesIO()
    run = system_run(Table("set"), tmp_path, history, model="set")
    for f, request, result in (("add", {"key": "a", "value": 1}, None), ("read", {"key": "a"}, reply)):
        run.state.recorder.invoke(0, f, request)
        run.state.recorder.complete(0, "ok", {"request": request, "reply": result, "node": 1})
    run.state.folder.history.write_bytes(history.getvalue())

    _, record = concluded(run, check_history(run.state.folder.history, 60, "set", "key"))
    assert expected in (record.get("lost") or record["reason"])


def test_numbers_and_paths_in_a_command_line_become_strings(tmp_path):
    class Loose(Table):
        def commands(self, site):
            yield (tmp_path, 80, 0.5, b"x")

    node = _supervised_node(Loose(), Site(1, tmp_path / "1", {}, {}))
    assert node.commands() == [[str(tmp_path), "80", "0.5", "x"]]


@pytest.mark.parametrize("version", ["v2", lambda self: "v2\n"], ids=["attribute", "method"])
def test_version_is_a_method_or_an_attribute(version):
    assert version_of(type("Versioned", (Table,), {"version": version})()) == "v2"
