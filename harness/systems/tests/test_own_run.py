"""The released parameters and hooks of ``Run`` keep working, and what they add reaches the result."""

import json
from pathlib import Path

import pytest

from telegraft.harness.report.result_keys import CommonKeys
from telegraft.harness.run import params as released
from telegraft.harness.run.run_folder import load_params
from telegraft.harness.tests.command_process import telegraft

ADAPTER = Path(__file__).with_name("own_run_system.py")
RECORDINGS = Path(released.__file__).with_name("tests") / "recordings"


def test_the_released_classes_take_their_released_arguments():
    chat = released.RunParams(seed=1, chats=2, bug="stale-read")
    plugin = released.CustomParams(**chat.model_dump(), state_machine="kv.py")
    system = released.SystemParams(**chat.model_dump(), adapter="etcd", model="kv", operations=("get",))
    assert [(each.kind, each.system_name, each.model_name, each.chats) for each in (chat, plugin, system)] == [
        ("run", "chat", "chat", 2),
        ("state-machine", "chat", "kv", 2),
        ("system", "etcd", "kv", 2),
    ]
    assert all(isinstance(each, released.RunParams) for each in (chat, plugin, system))
    assert not isinstance(chat, released.SystemParams | released.CustomParams | type(load_params(RECORDINGS / "day")))


@pytest.mark.long
def test_a_run_of_a_user_adds_doubts_and_keys(tmp_path):
    options = ["--nodes=1", "--faults=none", "--duration=2", f"--out={tmp_path}", "--json"]
    done = telegraft("harness", "run", f"--system={ADAPTER}", *options)
    record = json.loads(done.stdout)
    assert done.returncode == 3
    assert record == json.loads((tmp_path / "latest/verdict.json").read_text())
    assert record.keys() >= {field.serialization_alias or name for name, field in CommonKeys.model_fields.items()}

    assert record["doubts"][-2:] == [
        "the audit of register failed",
        "too few audits: 0 of at least 1 (install the auditor)",
    ]
    assert [doubt["code"] for doubt in record["coded_doubts"]][-3:] == ["node-crashed", "problem", "too-few"]
    assert record["coded_doubts"][-3]["node"] == 1
    assert record["audit"] == {"crashes": record["crashes"], "chats": 4}
    assert (record["system"]["version"], record["filled"]) == ("9", "mine")
    assert record["headline"][0].startswith("UNKNOWN")
    assert "The audit of register failed" in Path(record["report"]).read_text()
