"""A new command does what is specified, and its endpoint declares every rejection that it can get."""

from functools import partial

import pytest

from telegraft.dev.compatibility.released_commands import released_version
from telegraft.harness.tests.new_commands import unless_commands_are_new
from telegraft.harness.tests.test_completeness import ROUTES, SERVED, require
from telegraft.impl.api.error_mapping import REJECTIONS, rejection
from telegraft.impl.chat.commands import DECLARATIONS, ReadChunk, Rejected, RemoveFiles
from telegraft.impl.chat.rules.dispatch import HANDLERS
from telegraft.model_checks.conformance.chat_rules.check import SIZES, check, parts_of

NEVER_SERVED = {ReadChunk: {"wrong-chunk"}, RemoveFiles: {"not-allowed"}}
"""Rejections that no caller sees: the endpoints answer a wrong range with 416, and too many ids with 422."""


def noting_rejections(reasons, handler, *arguments):
    reply = handler(*arguments)
    if isinstance(reply, Rejected):
        reasons.add(reply.reason)
    return reply


@unless_commands_are_new(pytest.mark.slow)
def test_new_commands_agree_with_the_specification_in_every_branch_and_declare_their_rejections(monkeypatch):
    released = released_version()
    rejections = {command: set() for command in ROUTES if DECLARATIONS[command].since > released}
    for command, reasons in rejections.items():
        monkeypatch.setitem(HANDLERS, command, partial(noting_rejections, reasons, HANDLERS[command]))

    result = check(parts_of(SIZES["ci"]))
    remedy = "impl/chat/rules and the traits in impl/chat/commands/declarations must agree with spec/chat"
    if result.verdict == "unknown" and result.branches:
        remedy = "model_checks/conformance/chat_rules/scenarios/sequences.py: add a scenario"
    assert result.verdict == "valid", f"{remedy}: {result.reason}\n{result.details}"

    for command, reasons in rejections.items():
        require("impl/api/error_mapping.py", "add to REJECTIONS", reasons - REJECTIONS.keys())
        declared = {kind for route in ROUTES[command] for kind in SERVED[route].problems}
        served = reasons - NEVER_SERVED.get(command, set())
        missing = [reason for reason in served if rejection(Rejected(reason, 0), None).kind not in declared]
        require("impl/api/endpoints", f"add to the problems of the endpoint for {command.__name__}:", missing)
