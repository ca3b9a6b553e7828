"""``telegraft check`` skips typer only for command lines that typer would read in the same way."""

import inspect
import shlex

import pytest
import typer

from linearizability import cli
from linearizability.command import OPTIONS
from linearizability.command.inputs import Input
from linearizability.command.parser import parse, parse_plain

EVERY_OPTION = " ".join(option.flag if option.type is bool else f"{option.flag} 1" for option in OPTIONS)


@pytest.mark.parametrize(
    "line", [f"a {EVERY_OPTION}", "- --html=x", "--json a --model m b --model n c", "'a b' --initial -1", "a --model="]
)
def test_a_plain_command_line_means_the_same_to_typer(line, run, monkeypatch):
    parsed = []
    monkeypatch.setattr(cli, "run", parsed.append)
    run(*shlex.split(line))
    assert parsed == [parse_plain(shlex.split(line), "telegraft check")]


@pytest.mark.parametrize(("line", "deadline_s"), [("a", None), ("a --deadline 60", 60), ("a --deadline 0", 0)])
def test_a_deadline_that_equals_the_default_counts_as_given(line, deadline_s, run, monkeypatch):
    parsed = [parse(shlex.split(line), "telegraft check")]
    monkeypatch.setattr(cli, "run", parsed.append)
    run(*shlex.split(line))

    assert [arguments.deadline_s for arguments in parsed] == [deadline_s, deadline_s]
    assert Input(parsed[0]).command == f"telegraft check {line}"


@pytest.mark.parametrize(
    "line", ["", "a -h", "a --help", "a --mod m", "a --model", "a --deadline -1", "a --json=1", "-1", "'--a b'", "-- a"]
)
def test_any_other_command_line_is_left_to_typer_silently(line, capsys):
    assert parse_plain(shlex.split(line), "telegraft check") is None
    assert capsys.readouterr() == ("", "")


def test_the_standalone_command_takes_abbreviations_and_a_separator():
    arguments = parse(["--mod", "m", "--", "-a", "b"], "linearizability")
    assert (arguments.model, [*map(str, arguments.histories)]) == ("m", ["-a", "b"])


def test_no_annotation_hides_the_help_of_a_parameter_from_newer_typer():
    app = typer.Typer()
    cli.register(app)
    command = app.registered_commands[0].callback
    assert inspect.get_annotations(command).keys().isdisjoint(inspect.signature(command).parameters)
