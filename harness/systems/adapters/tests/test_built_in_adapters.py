"""Every built-in adapter starts three real nodes, and starts one of them again after a kill."""

import json
import pkgutil
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.campaign.track_record.harness_process import run_harness
from telegraft.harness.systems import System, adapters, registry

KILL = {"family": "kill", "target": "follower", "duration_s": 1}
"""Spares the leader: Redis may lose writes in a failover, and Patroni takes 20 s for one."""

OPTIONS = {"pysyncobj": ["--option", "compact-entries=1000000"]}
"""A busy machine may depose the leader anyway, and PySyncObj can then lose writes if it sends a snapshot."""

OTHER_SYSTEMS = [pytest.param(name, marks=pytest.mark.external) for name in registry.BUILT_IN if name != "chat"]


@pytest.mark.parametrize("name", [pytest.param("chat", marks=pytest.mark.long), *OTHER_SYSTEMS])
def test_cluster_starts_and_survives_the_kill_of_a_node(name):
    if missing := registry.load(name)().missing():
        pytest.skip(missing)

    start_s, duration_s = sized((0.5, 2), (3, 10)) if name == "chat" else (3, 10)
    with TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # under root, PostgreSQL runs as another user
        schedule = Path(folder, "schedule.json")
        schedule.write_text(json.dumps([KILL | {"start_s": start_s}]))
        flags = ["--system", name, "--schedule", str(schedule), "--duration", str(duration_s), "--seed", "1"]
        record = run_harness([*flags, *OPTIONS.get(name, []), "--out", folder, "--no-report"])

    assert record["verdict"] == "valid", record["reason"]
    assert (record["faults"], record["problems"], record["crashes"]) == ({"kill": 1}, [], [])
    assert record["system"]["version"]


def test_every_adapter_is_in_the_table_from_which_the_tests_start_them():
    found = pkgutil.walk_packages(adapters.__path__, f"{adapters.__name__}.")
    modules = [import_module(module.name) for module in found if ".tests" not in module.name]
    classes = {value for module in modules for value in vars(module).values() if isinstance(value, type)}
    defined = {each for each in classes if issubclass(each, System) and each is not System}

    assert defined == {registry.load(name) for name in registry.BUILT_IN if name != "chat"}
