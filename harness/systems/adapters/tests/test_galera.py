"""The scripts that start a Galera node and copy its state, with stand-ins for the server."""

import socket
import subprocess
import sys
from contextlib import chdir
from io import BytesIO
from pathlib import Path

import pytest

from telegraft.harness.systems.adapters import galera_node, galera_transfer
from telegraft.harness.systems.system import HOST

DONOR = {"ibdata1": "new\npages", "mysql/user.frm": "users", "tested/a b.ibd": ""}
JOINER = {"ibdata1": "old pages", "mysql/dropped.frm": "table", "grastate.dat": "joiner"}

SERVER = """
echo "$*" >>../starts
[ "$1" = --wsrep-recover ] && echo "Recovered position: group:7" >&2 && exit
[ -e ../has_run ] && exit 9
touch ../has_run
printf "$0" >&2
exit 6
"""
"""Records its flags. The first time, it logs its ``$0`` and exits with code 6; later with code 9."""


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)


def files():
    return {str(path): path.read_text() for path in Path().rglob("*") if path.is_file()}


def start(log="", *, bootstraps=False):
    code = galera_node.main(1, 3, ["sh", "-c", SERVER, log], bootstraps=bootstraps)
    return code, Path("../starts").read_text().splitlines()


@pytest.fixture(autouse=True)
def joiner(tmp_path, monkeypatch):
    (tmp_path / "joiner").mkdir()
    monkeypatch.chdir(tmp_path / "joiner")
    write(JOINER)


@pytest.fixture
def full_state(tmp_path):
    stream = BytesIO()
    (tmp_path / "donor").mkdir()
    with chdir(tmp_path / "donor"):
        write(DONOR | {"grastate.dat": "donor"})
        galera_transfer.send_files(stream)
    return stream.getvalue() + b"group:7 0\n"


def test_a_full_transfer_replaces_only_the_data(full_state):
    assert galera_transfer.receive(BytesIO(full_state)) == "group:7 0"
    assert files() == DONOR | {"grastate.dat": "joiner"}


def test_an_incremental_transfer_keeps_the_data():
    assert galera_transfer.receive(BytesIO(b"group:7 0\n")) == "group:7 0"
    assert files() == JOINER


@pytest.mark.long
def test_a_transfer_that_ends_at_any_byte_fails_and_the_node_claims_no_position(full_state):
    for size in range(len(full_state)):
        with pytest.raises(ConnectionError):
            galera_transfer.receive(BytesIO(full_state[:size]))
    assert start() == (6, [""])


@pytest.mark.long
def test_a_donor_stays_connected_until_the_joiner_closes_so_that_a_proxy_can_look_it_up():
    with socket.create_server((HOST, 0)) as listener:
        command = [sys.executable, "-I", "-S", galera_transfer.__file__, "--role=donor", "--bypass", "--gtid=group:7"]
        command += ["--gtid-domain-id=0", f"--address={HOST}:{listener.getsockname()[1]}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as donor:
            assert donor.stdout.readline() == "continue\n"
            with listener.accept()[0] as connection, connection.makefile("rb") as incoming:
                assert galera_transfer.receive(incoming) == "group:7 0"
                connection.settimeout(0.1)
                with pytest.raises(TimeoutError):
                    connection.recv(1)
            assert donor.stdout.read() == "done group:7 0\n"
    assert donor.returncode == 0


def test_a_transfer_writes_nothing_outside_the_data_directory(tmp_path):
    for name in ("../outside", tmp_path / "outside"):
        with pytest.raises(ConnectionError):
            galera_transfer.receive(BytesIO(f"file 1 {name}\nxgroup:7 0\n".encode()))
    assert not (tmp_path / "outside").exists()


@pytest.mark.long
@pytest.mark.parametrize(
    "log",
    ["Will never receive state", "failed to form singleton view after exceeding max_install_timeouts 3, giving up"],
    ids=["transfer", "group"],
)
def test_a_server_rejoins_after_a_failed_join_without_a_second_bootstrap(log):
    flags = ["--wsrep-new-cluster", "--wsrep-recover", "--wsrep-start-position=group:7"]
    assert start(log, bootstraps=True) == (9, flags)


@pytest.mark.long
@pytest.mark.parametrize(
    "log",
    [
        "Assertion failure",
        "state transfer interrupted\nShifting JOINED -> SYNCED\n",
        "Shifting JOINED -> SYNCED\nfailed to form singleton view after exceeding max_install_timeouts",
    ],
)
def test_any_other_exit_of_the_server_is_passed_on(log):
    assert start(log) == (6, ["--wsrep-recover", "--wsrep-start-position=group:7"])
