"""Fails each sync of the commands that write files. The command must fail, and must work when it is repeated."""

import errno
import os
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.impl.cli.app import app

BACKUP = Path(__file__).resolve().parents[3] / "harness" / "tests" / "released" / "format_1" / "chat.backup"
NODE = {"CLUSTER": "tea", "NODE_ID": "1", "DATA_DIR": "data", "HTTP": "127.0.0.1:1", "PEER": "127.0.0.1:2"}


def telegraft(line):
    variables = {f"TELEGRAFT_{name}": value for name, value in NODE.items()}
    return CliRunner().invoke(app, line.split(), env=variables, catch_exceptions=False)


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "output"),
    [
        ("restore chat.backup", "data"),
        ("backup out/new --offline", "out"),
        ("certs tea 1=localhost --dir out/new", "out"),
    ],
)
def test_a_command_with_a_failed_sync_fails_and_can_be_repeated(command, output, tmp_path, monkeypatch):
    syncs = 0
    failing = 0

    def sync(_descriptor):
        nonlocal syncs
        syncs += 1
        if syncs == failing:
            raise OSError(errno.EIO, "Input/output error")

    def run_afresh():
        nonlocal syncs
        syncs = 0
        shutil.rmtree(output, ignore_errors=True)
        os.mkdir(output)
        return telegraft(command)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "fdatasync", sync)
    shutil.copy(BACKUP, tmp_path)
    assert telegraft("restore chat.backup").exit_code == 0
    assert run_afresh().exit_code == 0
    assert syncs > 1

    for failing in range(1, syncs + 1):
        result = run_afresh()
        assert result.exit_code != 0, f"sync {failing} is ignored"
        assert "Input/output error" in result.output
        assert not os.listdir(output) or telegraft(command).exit_code == 0
