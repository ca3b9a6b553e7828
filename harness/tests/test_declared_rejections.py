"""The endpoints of a command declare every rejection that it gets in the scenarios of ``telegraft model chat``."""

from collections import Counter
from functools import partial

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.tests.test_completeness import ROUTES, SERVED, require
from telegraft.impl.api.error_mapping import REJECTIONS, rejection
from telegraft.impl.chat.commands import ReadChunk, Rejected, RemoveFiles
from telegraft.impl.chat.rules.dispatch import HANDLERS
from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage
from telegraft.model_checks.conformance.chat_rules.check import SIZES, first_failure, parts_of

pytestmark = pytest.mark.long

NEVER_SERVED = {ReadChunk: {"wrong-chunk"}, RemoveFiles: {"not-allowed"}}
"""Rejections that no caller sees: the endpoints answer a wrong range with 416, and too many ids with 422."""

SHORT_PARTS = ("first walks", "sequences", "files", "join links", "callers")
"""These take a tenth of the time, and reach all rejections except those at limits."""


def noting_rejections(reasons, handler, *arguments):
    reply = handler(*arguments)
    if isinstance(reply, Rejected):
        reasons.add(reply.reason)
    return reply


def test_endpoints_declare_the_rejections_of_their_commands(monkeypatch):
    rejections = {command: set() for command in ROUTES}
    for command, reasons in rejections.items():
        monkeypatch.setitem(HANDLERS, command, partial(noting_rejections, reasons, HANDLERS[command]))

    parts = parts_of(SIZES["ci"])
    for name in sized(SHORT_PARTS, parts):
        failure = first_failure(parts[name], BranchCoverage([]), Counter())
        assert failure is None, "the state machine differs from the specification; run: telegraft model chat"
    assert sum(map(len, rejections.values())) > 50

    for command, reasons in rejections.items():
        require("impl/api/error_mapping.py", "add to REJECTIONS", reasons - REJECTIONS.keys())
        declared = {kind for route in ROUTES[command] for kind in SERVED[route].problems}
        served = reasons - NEVER_SERVED.get(command, set())
        missing = [reason for reason in served if rejection(Rejected(reason, 0), None).kind not in declared]
        require("impl/api/endpoints", f"add to the problems of the endpoint for {command.__name__}:", missing)
