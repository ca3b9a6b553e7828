"""No crash of a command exits with 0 or 1, which mean valid and invalid."""

import os
import subprocess
import sys

import pytest

from telegraft.impl import __main__ as entry
from telegraft.impl.cli import app
from telegraft.impl.cli.cluster import members
from telegraft.impl.cli.node import node_process
from telegraft.impl.cli.tests.entry_point import fresh_main


class Panic(BaseException):
    """As raised by extension modules written in Rust."""


def exit_code(monkeypatch, main, *words):
    monkeypatch.setattr(sys, "argv", ["telegraft", *words])
    monkeypatch.setattr(sys, "excepthook", sys.__excepthook__)
    with pytest.raises(SystemExit) as ended:
        main()
    return ended.value.code


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "message"),
    [
        (MemoryError(), "out of memory"),
        (KeyError("a bug"), "internal error"),
        (ExceptionGroup("nursery", [RecursionError()]), "internal error"),
        (Panic(), "internal error"),
    ],
)
def test_a_crash_of_a_command_is_unknown(monkeypatch, capsys, error, message):
    async def look(group):
        raise error

    monkeypatch.setattr(members.ClusterAdmin, "look", look)
    assert exit_code(monkeypatch, app.main, "member", "list") == 3
    printed = capsys.readouterr().err
    assert type(error).__name__ in printed
    assert f"error: {message}" in printed


def test_a_crash_of_a_node_is_unknown(monkeypatch):
    monkeypatch.setattr(
        "telegraft.impl.__main__.run_node", lambda config: node_process.report_errors(KeyError(), (), ())
    )
    assert exit_code(monkeypatch, entry.main, "node", "--config", "node.toml") == 3


def test_a_failed_import_is_unknown(monkeypatch):
    monkeypatch.setitem(sys.modules, "telegraft.impl.cli.app", None)
    monkeypatch.delattr("telegraft.impl.cli.app")
    assert exit_code(monkeypatch, fresh_main(), "--help") == 3


def test_a_failed_import_of_the_checker_is_unknown(monkeypatch):
    monkeypatch.setitem(sys.modules, "linearizability.__main__", None)
    assert exit_code(monkeypatch, entry.main, "check", "history.jsonl") == 3


@pytest.mark.long
def test_a_closed_pipe_is_not_a_verdict():
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as closed:
        assert (
            subprocess.run(
                [sys.executable, "-P", "-m", "telegraft.impl", "--help"], stdout=closed, check=False
            ).returncode
            == 2
        )
