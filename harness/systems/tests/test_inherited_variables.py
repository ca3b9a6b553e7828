"""A replay needs the values that the variables in a system's file had in its run."""

import json
from types import SimpleNamespace

import pytest

from telegraft.harness.systems.registry import SystemUnusable
from telegraft.harness.systems.tests.scripted_system import params_for

FILE = """
command = "sh -c 'exec server ${STORE:-disk} $OWN $HOME $id'"  # not $COMMENT
port = 80
client = "sh -c 'client $HOST $TOKEN'"
environment.OWN = "1"
tier.db.command = "sh -c 'db $OWN $SIZE'"
"""

ADAPTER = """
import os
from telegraft.harness.systems.tests import table_system

class Store(table_system.Table):
    store = os.environ.get("STORE"), os.environ["PATH"]
"""


def params_of(file, text):
    file.write_text(text)
    return params_for(file)


@pytest.fixture(autouse=True)
def any_machine(monkeypatch):
    for module in ("systems.registry", "run.run_setup"):
        monkeypatch.setattr(f"telegraft.harness.{module}.describe_obstacle", lambda: "")


@pytest.mark.parametrize(("name", "text"), [("store.toml", FILE), ("store.py", ADAPTER)], ids=["file", "adapter"])
@pytest.mark.parametrize(("then", "now"), [("memory", None), ("memory", "disk"), (None, "memory"), ("", None)])
def test_replay_with_another_value_is_refused(tmp_path, monkeypatch, name, text, then, now):
    def set_store(value):
        monkeypatch.setenv("STORE", value or "")
        if value is None:
            monkeypatch.delenv("STORE")

    set_store(then)
    params = params_of(tmp_path / name, text)
    assert "memory" not in json.dumps(params.saved()["variables"])
    assert params.with_local_code("", SimpleNamespace()) == params

    set_store(now)
    with pytest.raises(SystemUnusable, match="the environment variable STORE"):
        params.with_local_code("", SimpleNamespace())

    (tmp_path / name).write_text(text.replace("STORE", "FIXED"))
    assert params.with_local_code("", SimpleNamespace()) == params


def test_only_inherited_variables_are_recorded(tmp_path):
    assert list(params_of(tmp_path / "store.toml", FILE).variables) == ["SIZE", "STORE", "TOKEN"]
