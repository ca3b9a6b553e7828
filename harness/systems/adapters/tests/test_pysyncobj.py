"""The PySyncObj adapter: its options, the choice of the library's version, and its server."""

import json
import socket
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest
import trio

from telegraft.harness.systems.adapters.pysyncobj import DEFAULTS, CommandFailed, PySyncObj
from telegraft.harness.systems.adapters.pysyncobj_server import execute
from telegraft.harness.systems.system import HOST, Site
from telegraft.harness.systems.tests.scripted_system import PATIENCE_S

needs_library = pytest.mark.skipif(bool(PySyncObj().missing()), reason=PySyncObj().missing())


@pytest.fixture
def library(tmp_path):
    """A folder with a package that has only a version number."""
    package = tmp_path / "other version" / "pysyncobj"
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "version.py").write_text("VERSION = '9.8.7'\n")
    return package.parent


@pytest.mark.long
def test_a_folder_selects_the_version_of_the_library(library, monkeypatch):
    monkeypatch.chdir(library.parent)
    system = PySyncObj("", {"library": library.name})
    assert (system.missing(), system.version()) == ("", "9.8.7")
    site = Site(1, library.parent / "1", {"client": 1, "peer": 2}, {"client": 3, "peer": 4})
    assert f"--library={library}" in system.commands(site)[0]  # absolute, because a node runs in its own directory


def test_a_folder_without_the_library_does_not_fall_back_to_the_installed_one(tmp_path):
    assert "has no package pysyncobj" in PySyncObj("", {"library": str(tmp_path)}).missing()


@pytest.mark.parametrize("option", ["compact-entries=1", "compact-entries=true", "state-kib=-1", "state-kib=99999999"])
def test_an_invalid_number_is_rejected(option):
    name, value = option.split("=")
    assert PySyncObj("", {name: value}).missing().startswith(f"invalid --option {option}; expected an integer")


def test_the_ranges_are_valid_and_include_the_defaults(library):
    assert PySyncObj.option_ranges.keys() == DEFAULTS.keys()
    for name, values in PySyncObj.option_ranges.items():
        assert DEFAULTS[name] in values
        assert {PySyncObj("", {"library": str(library), name: value}).missing() for value in values} == {""}


def test_a_compare_and_set_changes_only_the_expected_value():
    data = {}
    steps = [("read", None), ("write", 1), ("cas", [2, 3]), ("read", None), ("cas", [1, 4]), ("read", None)]
    assert [execute(data, "cas-register", f, "k", value) for f, value in steps] == [None, None, False, 1, True, 4]


def test_a_read_of_a_set_does_not_change_with_later_adds():
    data = {"k": [1]}
    reply = execute(data, "set", "read", "k", None)
    execute(data, "set", "add", "k", 2)
    assert (reply, data) == ([1], {"k": [1, 2]})


@pytest.mark.parametrize(
    ("response", "error"), [(b'{"error": "LEADER_CHANGED"}\n', CommandFailed), (b'{"reply": nu', ConnectionResetError)]
)
async def test_an_error_or_a_partial_response_is_an_unknown_outcome(response, error):
    near, far = trio.socket.socketpair()
    async with trio.SocketStream(near) as connection, trio.SocketStream(far) as server:
        await server.send_all(response)
        await server.send_eof()
        with pytest.raises(error):
            await PySyncObj().ask(connection, "add", "k", 1)


@asynccontextmanager
async def only_node(system, directory):
    """Run a cluster of one node in ``directory``, yield a connection to it, and then kill it."""
    with socket.create_server((HOST, 0)) as client, socket.create_server((HOST, 0)) as peer:
        ports = {"client": client.getsockname()[1], "peer": peer.getsockname()[1]}
    site = Site(1, directory, ports, ports)
    process = await trio.lowlevel.open_process(system.commands(site)[0], cwd=directory)
    try:
        with trio.fail_after(PATIENCE_S):
            while await system.leader({1: site}) != 1:
                assert process.poll() is None
                await trio.sleep(0.05)
            async with await system.connect(site) as connection:
                yield connection
    finally:
        process.kill()
        await process.wait()


@pytest.mark.external
@needs_library
async def test_the_options_reach_the_library_and_the_data_survives_a_kill(tmp_path):
    system, snapshot = PySyncObj("set", {"compact-entries": "2", "state-kib": "64"}), tmp_path / "snapshot"
    async with only_node(system, tmp_path) as connection:
        for value in range(5):
            await system.ask(connection, "add", "k", value)
        while not snapshot.exists():
            await system.ask(connection, "read", "k", None)
    assert snapshot.stat().st_size > 64 * 1024
    async with only_node(system, tmp_path) as connection:
        assert (await system.ask(connection, "read", "k", None))[:1] == [0]  # the library can lose the later ones


@pytest.mark.external
@needs_library
def test_short_pysyncobj_run_gives_the_expected_verdict(tmp_path):
    options = ["--system", "pysyncobj", "--faults", "none", "--duration", "3", "--seed", "1", "--out", str(tmp_path)]
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "run",
        "--json",
        "--no-report",
        *options,
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    record = json.loads(done.stdout)
    assert (record["verdict"], record["adapter"]["works"]) == ("valid", True), record
    assert record["system"]["version"]
