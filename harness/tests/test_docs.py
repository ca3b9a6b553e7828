"""README.md and docs/*.md name commands, flags, options, variables and metrics that exist."""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import trio
import typer
from pydantic_core import PydanticUndefined

from impl.api.metrics import metrics_of
from impl.cli.app import build
from impl.cli.options import TOKEN_VARIABLE, URL_VARIABLE
from impl.client.connections import CA_VARIABLE, CERTIFICATE_VARIABLE
from impl.http.counters import HttpCounters
from impl.node.tests.scripted_cluster import ScriptedCluster
from impl.runtime.config import PREFIX, NodeConfig
from impl.transport.tcp import NetworkStatistics

ROOT = Path(__file__).parents[2]
DOCUMENTS = (ROOT / "README.md", ROOT / "CONTRIBUTING.md", *sorted((ROOT / "docs").rglob("*.md")))
TEXTS = {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in DOCUMENTS}

OF_CLIENTS = {TOKEN_VARIABLE, URL_VARIABLE, CA_VARIABLE, CERTIFICATE_VARIABLE}

OTHER_PROGRAMS = re.compile(
    r"\b(python|pytest|make|chrome|chromium|curl|jq|java|elle-cli|dask|docker|kubectl|systemctl|useradd)\b.*"
)
"""What stands behind one of them in a line are flags of that program."""


@cache
def telegraft() -> Any:
    """The command, with its sub-commands in ``commands`` and its flags in ``params``."""
    return typer.main.get_command(build())


def flags_of(command: Any) -> set[str]:
    return {"--help", *(flag for param in command.params for flag in (*param.opts, *param.secondary_opts))}


def all_flags(command: Any) -> set[str]:
    below = (all_flags(one) for one in getattr(command, "commands", {}).values())
    return flags_of(command).union(*below)


def mistake_in(line: str) -> str:
    """What a ``telegraft ...`` line names that does not exist; empty if all of it does."""
    command, path = telegraft(), "telegraft"
    for word in shlex.split(line, comments=True)[1:]:
        if word.startswith("--"):
            if word.partition("=")[0] not in flags_of(command):
                return f"{path} has no flag {word}"
        elif hasattr(command, "commands"):
            if re.fullmatch(r"[a-z]+", word) is None:  # such as `telegraft ...`
                return ""
            if word not in command.commands:
                return f"{path} has no command {word}"
            command, path = command.commands[word], f"{path} {word}"
    return ""


def commands_in(text: str) -> Iterator[str]:
    """Every line of a code block that runs ``telegraft``, and every span of code that begins with it."""
    yield from re.findall(r"^ *(?:\$ )?(?:\.venv/bin/)?(telegraft [^\n]*)$", text, re.MULTILINE)
    yield from (" ".join(span.split()) for span in re.findall(r"(?<!`)`(telegraft [^`]+)`", text))


@pytest.mark.parametrize("name", TEXTS)
def test_commands_and_their_flags_exist(name: str) -> None:
    assert [mistake for line in commands_in(TEXTS[name]) if (mistake := mistake_in(line))] == []


@pytest.mark.parametrize(
    ("line", "mistake"),
    [
        ("telegraft member list --cluster URL", ""),
        ("telegraft member lst", "telegraft member has no command lst"),
        ("telegraft member list --clusters URL", "telegraft member list has no flag --clusters"),
        ("telegraft cluster up --no-restart  # and more", ""),
    ],
)
def test_a_mistake_in_a_command_is_found(line: str, mistake: str) -> None:
    assert mistake_in(line) == mistake


def test_there_are_commands_to_look_at() -> None:
    assert sum(len(list(commands_in(text))) for text in TEXTS.values()) > 60


@pytest.mark.parametrize("name", TEXTS)
def test_flags_that_stand_alone_exist(name: str) -> None:
    ours = "\n".join(OTHER_PROGRAMS.sub("", line) for line in TEXTS[name].splitlines())
    assert set(re.findall(r"(?<![\w-])--[a-z][a-z-]+", ours)) - all_flags(telegraft()) == set()


@pytest.mark.parametrize("name", TEXTS)
def test_environment_variables_set_options(name: str) -> None:
    named = set(re.findall(rf"{PREFIX}[A-Z_]+", TEXTS[name])) - OF_CLIENTS
    assert {variable.removeprefix(PREFIX).lower() for variable in named} <= NodeConfig.model_fields.keys()


def test_keys_of_the_configuration_exist_and_have_the_documented_defaults() -> None:
    text = TEXTS["docs/operations/operating.md"]
    (example,) = re.findall(r"```toml\n(.*?)```", text, re.DOTALL)
    assert NodeConfig(**tomllib.loads(example)).node_id == 1
    text = TEXTS["docs/reference/configuration.md"]
    (table,) = re.findall(r"^\| option \| default \| meaning \|\n(.*?)\n\n", text, re.DOTALL | re.MULTILINE)
    rows = re.findall(r"^\| (`[^|]*) \| ([^|]*) \|", table, re.MULTILINE)
    told = [(key, default) for keys, default in rows for key in re.findall(r"`([a-z_]+)`", keys)]
    assert NodeConfig.model_fields.keys() == {key for key, _ in told} | tomllib.loads(example).keys()
    for key, default in told:
        value = NodeConfig.model_fields[key].default
        assert value is not PydanticUndefined
        if default.isdecimal():
            assert int(default) == value, key


def test_the_configuration_of_the_deployment_guide_is_valid() -> None:
    (example,) = re.findall(r"```toml\n(.*?)```", TEXTS["docs/operations/deployment.md"], re.DOTALL)
    assert NodeConfig(**tomllib.loads(example)).url == "https://10.0.0.1:8101"


async def test_metrics_exist(tmp_path: Path, virtual_clock: trio.abc.Clock) -> None:
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        network = NetworkStatistics({}, {}, 0)
        shown = metrics_of(node.statistics, lambda: network, node.status, HttpCounters().statistics)().decode()
    names = set(re.findall(r"^(?:# TYPE )?(telegraft_\w+)", shown, re.MULTILINE))
    not_a_volume = r"(?<!@)\btelegraft_(?!node\d)\w+"  # of Compose, nor a named location of nginx
    named = {metric for text in TEXTS.values() for metric in re.findall(not_a_volume, text)}
    assert len(named) > 10
    assert named - names == set()


def test_the_readme_puts_the_command_into_the_path_before_it_uses_it() -> None:
    before, _, after = TEXTS["README.md"].partition('export PATH="$PWD/.venv/bin:$PATH"\n')
    assert "\ntelegraft " not in before
    assert "\ntelegraft " in after


def test_targets_of_make_exist_and_the_installation_shows_its_progress() -> None:
    makefile = (ROOT / "Makefile").read_text(encoding="utf-8")
    named = {target for text in TEXTS.values() for target in re.findall(r"(?:^|`)make ([a-z-]+)", text, re.MULTILINE)}
    assert named
    assert named - set(re.findall(r"^([a-z-]+):", makefile, re.MULTILINE)) == set()
    (install,) = re.findall(r"pip install.*--editable.*", makefile)
    assert "--quiet" not in install


def anchors_in(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("name", TEXTS)
def test_links_lead_to_files_and_headings_that_exist(name: str) -> None:
    broken = []
    for path, anchor in re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", TEXTS[name]):
        target = (ROOT / name).parent / path if path else ROOT / name
        if not target.exists() or (anchor and anchor not in anchors_in(target)):
            broken.append(f"{path}#{anchor}")
    assert broken == []


@pytest.mark.parametrize("name", TEXTS)
def test_source_paths_exist(name: str) -> None:
    paths = re.findall(r"`((?:spec|impl|model_checks|linearizability|harness)/[\w./-]*)`", TEXTS[name])
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_the_index_lists_every_page() -> None:
    listed = set(re.findall(r"\]\((\w+\.md)\)", TEXTS["docs/README.md"]))
    assert listed == {page.name for page in (ROOT / "docs").glob("*.md")} - {"README.md"}
