"""Everything that a chat command needs exists. Each failure names the file to edit.

The tests start from the declarations, so that one omission does not hide the next.

A query is specified in ``spec/chat/user_views.py``; follow ``ListBans``. One with a ``chat_id`` goes into both
``PersonalQuery`` and ``QueryOnChat``. To add a kind to an existing command, follow ``ban`` in ``Manage``. Leave
``harness/chat/oracle`` alone, because ``harness/chat/replay`` checks new commands.

These tests do not cover what only some commands need:

- Without ``tokens=True``: ``DENIED_TO_TOKENS`` in ``spec/chat/types.py``.
- A new type of reply: ``impl/chat/commands/replies.py``, ``impl/api/schemas/responses.py`` and
  ``src/telegraft/__init__.py``.
- A new reason for a rejection: ``REASONS`` on both sides, ``impl/http/problems.py`` and ``impl/api/error_mapping.py``.
- A new table: ``database.py`` and ``logical_state.py`` in ``impl/chat/store``, and
  ``model_checks/conformance/chat_lockstep.py``.
- A list in the request or response: its most expensive request in ``impl/api/tests/test_bounded_work.py``. A paged list
  also needs an ``iter_`` method, and two items in ``impl/client/tests/test_results.py``.
- Another command that must come first: ``harness/chat/workloads/scenarios.py`` and ``test_bounded_work.py``.
- A branch that only some history reaches: ``model_checks/conformance/chat_rules/scenarios/sequences.py``.
"""

import ast
import builtins
import re
from pathlib import Path
from typing import get_args

import pytest

from telegraft.dev.compatibility.released_commands import current, problems, recorded, released_version
from telegraft.harness.chat.replay.api_model import is_specified
from telegraft.harness.chat.workloads.api_calls import CALLS, DRAWN_CALLS
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import DECLARATIONS, MESSAGE_KINDS
from telegraft.impl.chat.rules.dispatch import HANDLERS
from telegraft.impl.client.client import Client
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.ui.terminal import controller
from telegraft.model_checks.conformance.chat_lockstep import MISMATCHES, SPECIFIED_ELSEWHERE
from telegraft.spec.chat import account_types, chats, directory, file_types, files, user_views
from telegraft.spec.chat.account_rules import accounts

ROOT = Path(__file__).resolve().parents[2]
DECLARING = "impl/chat/commands/declarations"


def shape_of(route):
    """Return a route without its query and the names of its parameters."""
    path = re.split(r"\?|\{page\}|\{options\}", route)[0]
    return re.sub(r"\{[\w:]+\}", "{}", path)


SERVED = {shape_of(f"{operation.method} {operation.path}"): operation for operation in OPERATIONS}
ROUTES = {
    command: {shape_of(route.template) for route in declared.routes}
    for command, declared in DECLARATIONS.items()
    if not declared.internal
}
DECLARED_ROUTES = set().union(*ROUTES.values())
SPECIFIED = {command: routes for command, routes in ROUTES.items() if command not in SPECIFIED_ELSEWHERE}
SPECIFIED_ROUTES = set().union(*SPECIFIED.values())

EVENT_KINDS = MESSAGE_KINDS.keys() - {"text", *commands.ABOUT}
"""The kinds of messages that a UI describes in its own words."""


def require(file, remedy, missing):
    """Fail if any commands, routes or kinds are ``missing`` from a file."""
    assert (ROOT / file).exists()
    if names := sorted(getattr(item, "__name__", item) for item in missing):
        pytest.fail(f"{file}: {remedy} {', '.join(names)}", pytrace=False)


def test_every_command_is_declared_and_in_a_union():
    in_unions = {*get_args(commands.Command)} - {*commands.IN_SESSION}
    require(DECLARING, "add @declare to", in_unions - DECLARATIONS.keys())
    require(DECLARING, "extend a union, such as WriteOnChat, by", DECLARATIONS.keys() - in_unions)

    stamped = commands.commands_where(lambda declared: declared.is_write)
    require(DECLARING, "exactly the writes have proposed_id; see", stamped ^ {*get_args(commands.PlainWrite)})


def test_every_addition_has_the_unreleased_version_and_is_recorded():
    if errors := list(problems(current(), recorded(), released_version())):
        pytest.fail("\n".join(errors), pytrace=False)
    assert current() == recorded(), "run make generate"


def test_every_command_has_a_route_or_is_internal():
    unclear = commands.commands_where(lambda declared: bool(declared.routes) == declared.internal)
    require(DECLARING, "declare either a route or internal=True for", unclear)


def test_every_command_is_specified():
    if MISMATCHES:
        pytest.fail("\n".join(MISMATCHES), pytrace=False)


@pytest.mark.parametrize(
    ("module", "union"),
    [
        (chats, chats.Write | chats.Query),
        (accounts, account_types.AccountWrite | account_types.AccountQuery),
        (user_views, user_views.PersonalWrite | user_views.PersonalQuery),
        (directory, directory.DirectoryQuery),
        (files, file_types.FileWrite | file_types.FileQuery),
    ],
)
def test_every_specified_command_has_its_case_and_its_function(module, union):
    file = Path(module.__file__).resolve().relative_to(ROOT)
    nodes = ast.walk(ast.parse((ROOT / file).read_text(encoding="utf-8")))
    cases = [node for node in nodes if isinstance(node, ast.match_case)]

    matched = {name for case in cases for name in re.findall(r"(\w+)\(", ast.unparse(case.pattern))}
    needed = {command.__name__ for command in get_args(union)} - {"SetProfile"}  # which returns before the ``match``
    require(file, "add a function and its `case` for", needed - matched)

    calls = [node for case in cases for node in ast.walk(case) if isinstance(node, ast.Call)]
    called = {call.func.id for call in calls if isinstance(call.func, ast.Name)}
    require(file, "add the function", called - {*vars(module), *vars(builtins)})


def test_every_command_has_a_handler():
    require("impl/chat/rules/chats.py", "HANDLERS, here or beside it, needs", DECLARATIONS.keys() ^ HANDLERS.keys())


def test_every_route_has_an_endpoint():
    require("impl/api/endpoints/chats.py", "add, here or beside it,", DECLARED_ROUTES - SERVED.keys())


def test_every_declared_body_fits_its_command_and_its_endpoint():
    for command, declared in DECLARATIONS.items():
        for route in declared.routes:
            operation = SERVED.get(shape_of(route.template))
            if route.body and operation:
                keys = operation.request.model_fields.keys() if operation.request else ()
                require("impl/api/schemas/requests.py", f"the body of {operation} needs", route.body.keys() - keys)
                require(DECLARING, f"{command.__name__} needs", {*route.body.values()} - {*vars(command)})


def test_every_command_is_used_by_the_client():
    modules = [file for file in (ROOT / "impl/client").rglob("*.py") if file.parent.name != "tests"]
    source = "".join(file.read_text(encoding="utf-8") for file in modules)
    missing = {command.__name__ for command in SPECIFIED} - set(re.findall(r"commands\.(\w+)", source))
    require("impl/client/client.py", "add a method, and its line in sync.py, for", missing)


def test_every_client_method_has_a_blocking_form():
    methods = {name for name in vars(Client) if not name.startswith("_")} - {"aclose"}
    require("impl/client/sync.py", "add a line for", methods - set(dir(SyncClient)))


def test_every_route_is_in_the_model_of_the_api():
    modeled = {route for route, operation in SERVED.items() if is_specified(operation.endpoint)}
    require("harness/chat/replay/api_model.py", "add to WRITES or QUERIES the endpoint of", SPECIFIED_ROUTES - modeled)


def test_every_route_has_a_call():
    called = {shape_of(call.route) for call in CALLS.values()}
    require("harness/chat/workloads/api_calls.py", "add to ADDED_CALLS", SPECIFIED_ROUTES - called)


def test_calls_of_fixed_seeds_stay_the_same():
    assert len(DRAWN_CALLS) == 88, "harness/chat/workloads/api_calls.py: a new call belongs in ADDED_CALLS"


def test_every_kind_of_message_is_declared():
    silent = commands.commands_where(lambda declared: commands.Posted in declared.replies and not declared.appends)
    require(DECLARING, "declare `appends` for", silent)

    typed = {kind for literal in get_args(commands.MessageKind) for kind in get_args(literal)}
    require(DECLARING, "both MessageKind and `appends` need", typed ^ MESSAGE_KINDS.keys())


def test_terminal_ui_describes_every_kind_of_event():
    require("impl/ui/terminal/controller.py", "add to EVENTS", EVENT_KINDS - controller.EVENTS.keys())


def test_web_ui_describes_every_kind_of_event():
    file = "impl/ui/web/assets/messages/message_row.js"
    (table,) = re.findall(r"const EVENTS = \{(.*?)\n\};", (ROOT / file).read_text(encoding="utf-8"), re.DOTALL)
    require(file, "add to EVENTS", EVENT_KINDS - set(re.findall(r'^  "?([\w-]+)"?:', table, re.MULTILINE)))
