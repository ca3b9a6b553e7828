"""Commands that run as root leave files that the node's account can use."""

import os
import shutil
from contextlib import closing

import pytest
from typer.testing import CliRunner

from telegraft.impl.cli.operator_commands import app
from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.raft.messages import Entry, HardState
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.identity import LOCK_FILE, read_identity
from telegraft.impl.storage.wal import Wal

pytestmark = [
    pytest.mark.external(in_gate=True),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away"),
]

SERVICE = (10001, 10002)


@pytest.fixture
def home(tmp_path, monkeypatch):
    """The service's directory. The data directory and its parent do not exist yet."""
    monkeypatch.chdir(tmp_path)
    addresses = 'http = "127.0.0.1:1"\npeer = "127.0.0.1:2"'
    (tmp_path / "node.toml").write_text(f'cluster = "tea"\nnode_id = 1\ndata_dir = "home/tea/data"\n{addresses}')
    (tmp_path / "home").mkdir()
    os.chown(tmp_path / "home", *SERVICE)
    return tmp_path / "home"


def run(command):
    result = CliRunner().invoke(app, command, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output


def foreign_files(home):
    return {path.name for path in home.rglob("*") if (path.stat().st_uid, path.stat().st_gid) != SERVICE}


def test_commands_on_a_data_directory_keep_its_owner(home):
    data = home / "tea" / "data"
    run("init --config node.toml")
    assert foreign_files(home) == set()

    with keeping_owner(data), closing(Wal.open(RealDisk(), data, read_identity(RealDisk(), data))[0]) as wal:
        wal.append(HardState(1), [Entry(1, 1, b"")])
        wal.sync()
    for command in ("doctor", "backup saved"):
        (data / LOCK_FILE).unlink(missing_ok=True)
        run(f"{command} --config node.toml")
        assert foreign_files(home) == set()

    shutil.rmtree(data)
    run("restore saved --same-name --config node.toml")
    assert foreign_files(home) == set()

    next(data.glob("log-*")).unlink()
    run("doctor --set-aside --config node.toml")
    assert foreign_files(home) == set()


def test_chown_is_advised_if_the_account_is_unknown_or_files_were_left_earlier(home):
    os.chown(home, 0, 0)
    assert "chown -R USER:" in run("init --config node.toml")
    os.chown(home / "tea" / "data", *SERVICE)
    assert "chown -R 10001:10002" in run("doctor --config node.toml")


def test_renewed_certificate_keeps_its_owner_and_mode(home):
    run("certs tea 1 --dir home/certs")
    assert foreign_files(home) == {"ca.key"}

    file = home / "certs" / "node-1.pem"
    os.chown(file, 0, 77)
    file.chmod(0o640)
    run("certs tea 1 --dir home/certs --renew")
    assert (file.stat().st_uid, file.stat().st_gid, file.stat().st_mode & 0o777) == (0, 77, 0o640)


def test_earlier_files_and_targets_of_links_stay_with_root(home, tmp_path):
    (home / "earlier").touch()
    (tmp_path / "outside").touch()
    with keeping_owner(home):
        (home / "earlier").rename(home / "renamed")
        (home / "new").touch()
        (home / "symbolic").symlink_to(tmp_path / "node.toml")
        (home / "folder").symlink_to(tmp_path)
        (home / "hard").hardlink_to(tmp_path / "outside")
    assert foreign_files(home) == {"renamed", "symbolic", "folder", "hard"}
