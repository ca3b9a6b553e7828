"""Every declared command has a handler, a route that the API serves, and a counterpart in the specification."""

import re
from typing import get_args

import msgspec
import pytest

from impl.api.openapi import OPERATIONS, template
from impl.chat import commands
from impl.chat.commands import DECLARATIONS
from impl.chat.rules.dispatch import HANDLERS
from model_checks.conformance.chat_lockstep import SPEC_TYPES, SPECIFIED_ELSEWHERE, pair_with_spec

each_command = pytest.mark.parametrize("command", DECLARATIONS, ids=lambda command: command.__name__)


def without_names(route):
    return re.sub(r"\{\w+\}", "{}", route)


def test_the_unions_and_the_handlers_list_exactly_the_declared_commands():
    assert {*get_args(commands.Command)} - {*commands.IN_SESSION} == DECLARATIONS.keys()
    assert HANDLERS.keys() == DECLARATIONS.keys()


@each_command
def test_the_api_serves_each_route_of_a_command(command):
    declared = DECLARATIONS[command]
    assert bool(declared.routes) != declared.internal, "declare either a route or internal=True"
    served = {without_names(f"{one.method} {template(one.path)}"): one for one in OPERATIONS}
    for route in declared.routes:
        path = re.split(r"\?|\{page\}|\{options\}", route.template)[0]
        assert without_names(path) in served, f"add an endpoint for {path}"
        if route.body:
            assert route.body.keys() <= served[without_names(path)].request.model_fields.keys()
            assert {*route.body.values()} <= {*command.__struct_fields__}


@each_command
def test_a_command_is_specified(command):
    assert (command in SPEC_TYPES) != (command in SPECIFIED_ELSEWHERE)


def test_a_command_that_the_specification_lacks_or_defines_differently_is_reported():
    with pytest.raises(AssertionError, match=r"Pin is declared in impl\.chat\.commands but not in spec\.chat"):
        pair_with_spec(msgspec.defstruct("Pin", ["actor"]))
    with pytest.raises(AssertionError, match=r"Join has the fields \('actor', 'chat_id'"):
        pair_with_spec(msgspec.defstruct("Join", ["chat_id", "actor", "txn_id", "proposed_id"]))
