"""The help of every command: its examples, sections, placeholders and option names."""

import re
import shlex
import tomllib
from pathlib import Path

import pytest
import typer
from typer.core import TyperGroup

from telegraft.dev.reference.commands import contexts
from telegraft.harness.bench.cli.check import CheckPart
from telegraft.harness.bench.load.registry import WORKLOADS
from telegraft.impl.cli.help import help_page


@pytest.fixture(scope="module")
def commands():
    """The context of each command and group, by its full name."""
    return {context.command_path: context for context in contexts()}


def parse(example, commands):
    """Parse and validate a command line without running it. Return the name of its command."""
    line = re.search(r"telegraft (?:'[^']*'|[^<>)])*", example)[0]  # without the shell's syntax around it
    name = max((name for name in commands if f"{line} ".startswith(f"{name} ")), key=len)
    assert not isinstance(commands[name].command, TyperGroup), example
    commands[name].command.make_context(name, shlex.split(line.removeprefix(name)), commands[name].parent)
    return name


def test_every_command_has_examples_that_parse(commands, tmp_path, monkeypatch):
    (tmp_path / "my-project/old/bin").mkdir(parents=True)
    (tmp_path / "my-project/old/bin/telegraft").touch()
    monkeypatch.chdir(tmp_path / "my-project")
    for name, context in commands.items():
        parsed = {parse(example, commands) for example in help_page(context).examples}
        assert isinstance(context.command, TyperGroup) or parsed == {name}, name


def test_wrong_examples_do_not_parse(commands):
    for example in ("telegraft demo --sed 1", "telegraft demo --nodes 0", "telegraft member remove"):
        with pytest.raises(typer.TyperException):
            parse(example, commands)


def test_every_command_answers_h_within_80_columns(commands, capsys):
    telegraft = commands["telegraft"].command
    for name in commands:
        assert telegraft.main([*name.split()[1:], "-h"], "telegraft", standalone_mode=False, terminal_width=78) == 0
        text = capsys.readouterr().out
        assert text.startswith(f"Usage: {name} ")
        assert [line for line in text.splitlines() if len(line) > 80] == []


def test_every_parameter_has_a_description_and_a_real_placeholder(commands):
    for name, context in commands.items():
        assert all(parameter.help or parameter.hidden for parameter in context.command.params), name
        terms = [row.term for rows in help_page(context).sections.values() for row in rows]
        assert [term for term in terms if re.fullmatch(r"--\S+ [a-z<][^|]*", term)] == [], name


def test_sections_name_existing_entries_and_leave_none_over(commands):
    for name, context in commands.items():
        command = context.command
        named = set(" ".join(command.sections.values()).split())
        if named and isinstance(command, TyperGroup):
            assert named == command.commands.keys(), name
        elif named:
            assert named <= {parameter.opts[0] for parameter in command.params}, name
            assert "Options" not in help_page(context).sections, name


def test_the_help_of_a_run_begins_with_the_toml_file_and_ends_with_the_chats_bugs(commands):
    page = help_page(commands["telegraft harness run"])
    assert "TOML file" in page.paragraphs[1]
    assert page.examples[0].endswith(".toml")
    assert list(page.sections.values())[-1][-1].term == "--bug NAME"


def test_the_help_the_readme_and_the_package_describe_the_project_alike(commands):
    root = Path(__file__).resolve().parents[3]
    description = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))["project"]["description"]
    assert help_page(commands["telegraft"]).paragraphs[0] == f"{description}."
    assert f"Telegraft is a{description.removeprefix('A')}." in (root / "README.md").read_text("utf-8")


def test_options_have_one_name(commands):
    options = [(name, option) for name, context in commands.items() for option in context.command.params]
    aliases = [(name, flag) for name, option in options for flag in option.opts[1:] if flag.startswith("--")]
    assert aliases == []
    assert all(option.metavar == "DIR" for _, option in options if "--out" in option.opts)


def test_benchmark_help_describes_every_workload_and_part(commands):
    assert {row.term for row in help_page(commands["telegraft bench load"]).sections["Workloads"]} == set(WORKLOADS)
    assert {row.term for row in help_page(commands["telegraft bench check"]).sections["Parts"]} == set(CheckPart)
