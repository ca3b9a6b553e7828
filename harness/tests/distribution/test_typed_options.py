"""Type checkers accept every option and value that works. ``dev/typed_usage.py`` shows what they reject."""

from typing import get_args, get_type_hints

import pytest
import typer.main

from linearizability import formats, search
from linearizability.models import reply_modes
from linearizability.models.transactions import levels
from telegraft import Client, ClientOptions, Role, Scope
from telegraft.harness.cli import harness_app
from telegraft.harness.pytest_helpers.flags import RunFlags, SimulationFlags
from telegraft.impl.api.schemas import NewRole, NewToken

CHOICES = {
    "Scope in impl/client/options.py": (Scope, get_args(NewToken.model_fields["scope"].annotation)),
    "Role in impl/client/options.py": (Role, get_args(NewRole.model_fields["role"].annotation)),
    "EngineName in linearizability/search/__init__.py": (search.EngineName, search.ENGINES),
    "FormatName in linearizability/formats/__init__.py": (formats.FormatName, formats.FORMATS),
    "ReplyMeaning in linearizability/models/reply_modes.py": (reply_modes.ReplyMeaning, reply_modes.MEANINGS),
    "LevelName in linearizability/models/transactions/levels.py": (
        levels.LevelName,
        [*levels.LEVELS, levels.SEQUENTIAL.name],
    ),
}

NOT_PASSED_ON = {"system", "service", "seeds", "out", "no_shrink", "json", "list_systems"}
"""The flags that the functions set themselves, and one that runs nothing."""


def test_literal_types_have_the_values_that_work():
    for place, (literal, values) in CHOICES.items():
        assert set(get_args(literal)) == set(values), f"update {place}"


def test_client_options_are_the_keywords_of_the_client():
    keywords = get_type_hints(Client.__init__)
    del keywords["nodes"], keywords["return"]
    assert get_type_hints(ClientOptions) == keywords, "update ClientOptions in impl/client/options.py"


@pytest.mark.parametrize(("command", "declared"), [("run", RunFlags), ("simulate", SimulationFlags)])
def test_declared_flags_are_those_of_the_command(command, declared):
    options = typer.main.get_command(harness_app).commands[command].params
    flags = [flag for option in options for flag in (*option.opts, *option.secondary_opts)]
    keywords = {flag.removeprefix("--").replace("-", "_") for flag in flags}
    assert declared.__optional_keys__ == keywords - NOT_PASSED_ON, "update harness/pytest_helpers/flags.py"
