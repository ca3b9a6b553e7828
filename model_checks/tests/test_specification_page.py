"""The commands on the page that teaches Raft print what stands there. (Its Python is run by the tests of ``spec``.)"""

from __future__ import annotations

import doctest
import re
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from model_checks.cli import model_app

PAGE = Path(__file__).parents[2] / "docs/conformance/specification.md"

COMMANDS = re.findall(r"^```console\n\$ telegraft model (.*)\n((?:.*\n)*?)```$", PAGE.read_text("utf-8"), re.MULTILINE)


@pytest.mark.long
@pytest.mark.parametrize(("command", "shown"), COMMANDS, ids=[command for command, _ in COMMANDS])
def test_a_command_prints_what_the_page_shows(
    command: str, shown: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    printed = CliRunner().invoke(model_app, shlex.split(command)).stdout
    assert doctest.OutputChecker().check_output(shown, printed, doctest.ELLIPSIS), printed


def test_there_are_commands() -> None:
    assert len(COMMANDS) == 3
