"""Every command begins an error message with the same prefix."""

import re
from functools import cache
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from linearizability import __main__ as checker
from linearizability.shared_output.streams import error_line
from telegraft.dev.reference.commands import contexts
from telegraft.impl.cli.app import build
from telegraft.impl.runtime.output import ERROR_PREFIX

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = ("dev", "harness", "impl", "linearizability", "model_checks", "spec")

OTHER_PREFIX = re.compile(r"""["}](telegraft|Error|ERROR|fatal): """)


@cache
def telegraft() -> typer.Typer:
    return build()


def last_error_line(words: list[str]) -> str:
    done = CliRunner().invoke(telegraft(), words)
    assert done.exit_code == 2, words
    return done.stderr.splitlines()[-1]


def test_every_command_reports_an_unknown_option_with_the_prefix():
    for context in list(contexts()):
        words = context.command_path.split()[1:]
        done = CliRunner().invoke(telegraft(), [*words, "--no-such-flag"])
        assert done.exit_code == 2, words
        assert done.stderr.startswith("Usage: "), words
        assert "\nerror: no such option: --no-such-flag" in done.stderr, words


@pytest.mark.parametrize(
    ("line", "start"),
    [
        ("absent", "error: no such command"),
        ("model replay", "error: missing argument"),
        ("node --parent-id 0", "error: invalid value for '--parent-id'"),
        ("check absent.jsonl", "error: absent.jsonl"),
        ("model check --size huge", "error: invalid --size"),
        ("model trace absent.jsonl", "error: "),
        ("validate --config absent.toml", "error: "),
        ("harness report absent", "error: "),
    ],
)
def test_unusable_input_is_reported_with_the_prefix(line, start, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert last_error_line(line.split()).startswith(start)


def test_a_group_without_a_command_shows_its_help_and_no_error():
    done = CliRunner().invoke(telegraft(), ["member"])
    assert done.exit_code == 2
    assert done.stderr.startswith("Usage: telegraft member ")
    assert ERROR_PREFIX not in done.stderr


def test_the_separate_checker_has_the_same_prefix(capsys):
    assert error_line("") == ERROR_PREFIX == "error: "
    with pytest.raises(SystemExit) as ended:
        checker.main(["history.jsonl", "--no-such-flag"])
    assert ended.value.code == 2
    assert capsys.readouterr().err.endswith("\nerror: unrecognized arguments: --no-such-flag\n")


def test_no_module_writes_another_prefix():
    files = [file for package in PACKAGES for file in (ROOT / package).rglob("*.py")]
    modules = [file.relative_to(ROOT) for file in files if "tests" not in file.relative_to(ROOT).parts]
    assert modules
    assert [str(module) for module in modules if OTHER_PREFIX.search((ROOT / module).read_text("utf-8"))] == []
