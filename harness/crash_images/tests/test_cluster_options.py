"""Which run a command line with ``crash-images`` asks for."""

import json
import shlex

import pytest
import typer
from typer.testing import CliRunner

from telegraft.harness import cli
from telegraft.harness.run.options import campaign_command
from telegraft.harness.systems.tests.scripted_system import SMALL


@pytest.fixture
def parse(tmp_path, monkeypatch):
    """Return a function that gives the parameters of the run, or else the error."""
    runs = []
    monkeypatch.setattr(cli.run, "execute_run", lambda params, *rest, **options: runs.append(params) or 0)
    monkeypatch.chdir(tmp_path)
    for family in ("kill", "pause"):
        (tmp_path / f"{family}.json").write_text(json.dumps([{"family": family, "nodes": [3]}]))

    def parse(options):
        result = CliRunner().invoke(cli.harness_app, ["run", f"--system={SMALL}", "--seed=1", *shlex.split(options)])
        if result.exit_code == 0:
            return runs.pop()
        assert result.exit_code == 2, result.exception
        return " ".join(result.output.replace("│", " ").split())

    return parse


@pytest.mark.parametrize(
    ("options", "nodes"),
    [
        ("--faults crash-images", 1),
        ("--faults crash-images --nodes 3", 3),
        ("--faults kill,crash-images", 3),
        ("--faults kill,crash-images --targets all --fault-duration 2", 3),
        ("--faults kill,crash-images --nodes 1", 1),
        ("--faults crash-images --schedule kill.json", 3),
    ],
)
def test_only_images_alone_default_to_one_node_and_the_replay_keeps_the_number(parse, tmp_path, options, nodes):
    params = parse(options)
    assert (params.nodes, params.image_faults) == (nodes, ("crash-images",))
    words = params.command_options(["--faults", "crash-images"], tmp_path)
    assert words[words.index("--nodes") + 1] == str(nodes)


@pytest.mark.parametrize("options", ["--nodes 3", ""])
def test_command_that_repeats_a_campaign_keeps_the_number_of_nodes(parse, monkeypatch, options):
    commands = []

    def execute_run(params, context, *rest, **others):
        commands.append(campaign_command(context, range(1, 3)))
        raise typer.BadParameter("not run")

    monkeypatch.setattr(cli.run, "execute_run", execute_run)
    parse(f"--faults crash-images {options}")
    assert ("--nodes 3" in commands[0]) == bool(options)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--faults partition,crash-images", "no other faults than kill"),
        ("--faults crash-images --schedule pause.json", "no other faults than kill"),
        ("--faults crash-images --nodes 3 --targets all", "use --faults kill,crash-images"),
        ("--faults crash-images --nodes 3 --fault-duration 2", "use --faults kill,crash-images"),
        ("--faults crash-images,start-errors --nodes 3", "needs a single node"),
        ("--faults kill,start-errors --nodes 1", "no other faults than crash-images"),
    ],
)
def test_what_an_image_could_depend_on_is_refused_with_the_reason(parse, options, reason):
    assert reason in parse(options)
