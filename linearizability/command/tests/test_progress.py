"""A long check shows its progress on a terminal, and leaves only its results there."""

import json
import os
import select
import termios
import threading
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from types import SimpleNamespace

import pytest

from linearizability import checker
from linearizability.__main__ import main
from linearizability.formats.reader import RecordReader
from linearizability.shared_output import progress


class Terminal:
    def __init__(self, screen, stream):
        self.screen = screen
        self.stream = stream
        self.received = ""

    def wait_for(self, text):
        while text not in self.received:
            assert select.select([self.screen], [], [], 20)[0], self.received
            self.received += os.read(self.screen, 65536).decode()

    def check(self, *words):
        with redirect_stdout(self.stream), redirect_stderr(self.stream):
            code = main(words)
        print("$", end="", file=self.stream, flush=True)
        self.wait_for("$")
        return code


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(progress, "DELAY_S", 0)
    monkeypatch.setattr(progress, "INTERVAL_S", 0.01)
    screen, device = os.openpty()
    with open(device, "w") as stream:
        yield Terminal(screen, stream)
    os.close(screen)


@pytest.fixture
def hold(terminal, monkeypatch):
    """Make a function wait until the terminal has shown a text."""

    def patch(owner, name, text):
        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *args, **named: terminal.wait_for(text) or original(*args, **named))

    return patch


def test_each_phase_is_shown_and_erased_before_the_result(terminal, hold):
    calls = [("write", ["a", 1]), ("write", ["b", 1]), ("read", ["b", 2])]
    records = [{"process": 0, "type": kind, "f": f, "value": value} for f, value in calls for kind in ("invoke", "ok")]
    Path("keyed").write_text("".join(json.dumps(record) + "\n" for record in records))
    hold(RecordReader, "history", "file 2 of 2: reading, 100%")
    hold(checker, "_fast_check_partitions", "file 2 of 2: checking, 0 of 2 partitions")
    hold(checker, "explain_violation", "file 2 of 2: explaining")
    assert terminal.check("missing", "keyed", "--model", "register", "--partition", "0") == 1

    *drawn, result = terminal.received.split("\r\n")[1].split("\r")
    row = ""
    for text in drawn:
        row = text + row[len(text) :]
    assert row.isspace()
    assert result.startswith("invalid  keyed: ")


def test_the_line_is_cut_to_a_narrow_terminal(terminal, hold):
    termios.tcsetwinsize(terminal.stream, (24, 5))
    hold(RecordReader, "history", "\rread\r")
    assert terminal.check("valid", "--model", "register") == 0


def test_a_short_check_shows_no_progress(terminal, monkeypatch):
    monkeypatch.setattr(progress, "DELAY_S", 3600)
    monkeypatch.setattr(progress, "INTERVAL_S", 0)
    terminal.check("valid", "--model", "register")
    assert terminal.received.startswith("valid (")


def test_without_a_terminal_nothing_is_started(monkeypatch, capfd):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delattr("threading.Thread")
    assert main(["valid", "--model", "register"]) == 0
    assert capfd.readouterr().err == ""


def show_for_twelve_seconds(monkeypatch):
    """Offer a status line ten texts a second, and return those that it logs."""
    logged = []
    tenth = 0
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: tenth / 10))
    threads = threading.active_count()
    with progress.StatusLine(4, logged.append) as line:
        for tenth in range(120):
            line.show(f"at {tenth}")
        assert threading.active_count() == threads  # otherwise, the model checker could not fork its workers
    return logged


def test_a_status_line_changes_once_in_its_interval_and_is_erased(terminal, monkeypatch):
    with redirect_stderr(terminal.stream):
        assert show_for_twelve_seconds(monkeypatch) == []
    terminal.wait_for("\r     \r")
    assert terminal.received == "\rat 0\r\rat 40\r\rat 80\r\r     \r"


def test_without_a_terminal_a_status_line_logs_a_text_now_and_then(monkeypatch, capfd):
    assert show_for_twelve_seconds(monkeypatch) == ["at 50", "at 100"]
    assert capfd.readouterr().err == ""
