"""Adapters and preloaded libraries work in a run folder of any name."""

import os
import subprocess
import sys
import time

import pytest

from telegraft.harness.cluster.ld_preload import SteppedClock
from telegraft.harness.systems.adapters import mariadb, postgresql
from telegraft.harness.systems.registry import load
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.folder_names import AWKWARD


def first_site(system, folder):
    ports, sites = dict.fromkeys(system.ports, 1), {}
    sites |= {node: Site(node, folder / str(node), ports, ports, sites) for node in (1, 2)}
    sites[1].directory.mkdir(parents=True)
    return sites[1]


@pytest.mark.long
@pytest.mark.parametrize("name", ["mariadb", "nats", "postgresql", "rabbitmq", "redis", "zookeeper"])
def test_scripts_and_configuration_files_do_not_contain_the_folder(name, tmp_path, monkeypatch):
    monkeypatch.setattr(postgresql, "switch_user_command", lambda folder: [])
    monkeypatch.setattr(mariadb, "_find_provider", lambda: "libgalera_smm.so")
    system = load(name)()
    site = first_site(system, tmp_path / AWKWARD)
    scripts = [command[-1] for command in system.commands(site) if "-c" in command]
    texts = scripts + [file.read_text() for file in site.directory.rglob("*") if file.is_file()]
    assert texts
    assert [text for text in texts if "my runs" in text] == []


def test_redis_is_not_given_a_pattern_as_its_configuration(tmp_path):
    system = load("redis")()
    commands = system.commands(first_site(system, tmp_path / AWKWARD))
    assert [command[1] for command in commands] == ["/proc/self/cwd/server.conf", "/proc/self/cwd/sentinel.conf"]


@pytest.mark.long
@pytest.mark.parametrize("name", [AWKWARD, "$LIB", "two\nlines"])
def test_a_library_is_preloaded_from_any_folder(name, tmp_path):
    folder = tmp_path / name
    folder.mkdir()
    library = SteppedClock.compile_library(folder)
    clock = SteppedClock(folder / "1.clock", library)
    clock.step(86400)
    command = [sys.executable, "-I", "-S", "-c", "import time; print(time.time(), flush=True); input()"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=os.environ | clock.environment, **pipes) as program:
        assert float(program.stdout.readline()) > time.time() + 43200
        assert clock.bypass_reason([program.pid]) == ""
        program.communicate(b"\n")
    clock.remove()
    assert not library.exists()
    assert list(folder.iterdir()) == []
