"""A fault family is one class and one entry in the registry."""

import json

import pytest
from typer.testing import CliRunner

from telegraft.dev.sizes import sized
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.cli import harness_app
from telegraft.harness.faults.family import NodeFamily, Track
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.faults.tests.support import SCHEDULED
from telegraft.harness.run.adapter import clients
from telegraft.harness.saved_runs.run_folder import load_params
from telegraft.harness.systems.tests.table_system import VALID

pytestmark = pytest.mark.long

ADAPTER = """
from telegraft.harness.systems.tests.table_system import Table
class InMemory(Table): ...
"""


class Hiccup(NodeFamily):
    name = "hiccup"
    track = Track("hiccups", window_s=5.0, fault_s=(0.1, 0.2))

    def __init__(self):
        self.calls = []

    def describe(self, plan, hit, target):
        return f"node {hit[0]} hiccups"

    async def start(self, plan, hit, target):
        self.calls.append("start")

    async def heal(self, plan, hit, target):
        self.calls.append("heal")


def test_a_new_family_is_accepted_scheduled_injected_and_reported(tmp_path, monkeypatch):
    async def check_in_subprocess(*_):
        return VALID

    monkeypatch.setattr(clients, "check_in_subprocess", check_in_subprocess)
    (tmp_path / "adapter.py").write_text(ADAPTER)
    arguments = ["run", "--system", str(tmp_path / "adapter.py"), "--faults", "hiccup", "--duration", "2"]
    arguments += ["--nodes", "1", "--json", "--out", str(tmp_path)]
    assert CliRunner().invoke(harness_app, arguments).exit_code == 2

    monkeypatch.setitem(FAMILIES, "hiccup", Hiccup())
    record = json.loads(CliRunner().invoke(harness_app, arguments).stdout)

    assert FAMILIES["hiccup"].calls == ["start", "heal"]
    assert (record["faults"], record["faults_missed"]) == ({"hiccup": 1}, [])
    assert "--faults hiccup" in record["replay"]
    assert load_params(tmp_path / "latest").faults == ("hiccup",)
    assert "node 1 hiccups" in (tmp_path / "latest" / "report.html").read_text()


def test_parameters_reject_an_unregistered_family():
    with pytest.raises(ValueError, match="unknown fault family 'hiccup'; expected one of kill, "):
        ChatParams(seed=1, faults=("hiccup",))


def test_every_family_is_scheduled_in_a_minute():
    for seed in range(sized(30, 200)):
        schedule = draw_schedule(ChatParams(seed=seed, duration_s=60, faults=SCHEDULED))
        assert {fault.family for fault in schedule.faults} == set(SCHEDULED)
