"""Testing another system loads nothing of the chat."""

import subprocess
import sys

import pytest

from telegraft.harness.report.tests.fixtures import History

pytestmark = pytest.mark.long

CHAT = (
    "telegraft.harness.chat",
    "telegraft.impl.chat",
    "telegraft.impl.api",
    "telegraft.impl.client",
    "telegraft.spec.chat",
)

PROGRAM = """
import sys
from pathlib import Path
from pkgutil import resolve_name
from telegraft.harness import cli
from telegraft.harness.report.page import write_report
from telegraft.harness.verdict import checker_process
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.registry import load
from telegraft.harness.params.base import KINDS
from telegraft.harness.run.one_run import run

folder = Path(sys.argv[1])
load("etcd")
params = SystemParams(seed=1, adapter="etcd", model="register", operations=("read", "write"))
resolve_name(KINDS[params.kind].system)
assert checker_process.check_history(folder / "history.jsonl", 60, "register", "key").verdict == "valid"
write_report(folder)
print(*sys.modules)
"""


def test_a_run_with_etcd_loads_no_chat_module(tmp_path):
    history = History()
    history.call(1, 2, 0, "write", {"key": "a", "value": 1}, None)
    history.write(tmp_path, system={"name": "etcd"})
    loaded = subprocess.check_output([sys.executable, "-P", "-c", PROGRAM, str(tmp_path)], text=True).split()
    assert "telegraft.harness.systems.adapters.etcd" in loaded
    assert [module for module in loaded if module.startswith(CHAT)] == []
