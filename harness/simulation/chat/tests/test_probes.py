"""The probes of the API's validation, and the check of responses against the OpenAPI description."""

from urllib.parse import parse_qsl

import pytest

from telegraft.harness.simulation.chat.checks.api_contract import conforms
from telegraft.harness.simulation.chat.probes import RULES, all_probes
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.api import binding, dispatcher, parameters, request_body
from telegraft.impl.api.common_headers import CommonHeaders
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.http.problems import Problem
from telegraft.impl.node.node import Node
from telegraft.model_checks.mutants import Bug, injected, wrap


def run_probes(*replacements):
    plan = Plan(seed=0, duration_s=0.1, voters=1, probes=len(all_probes()))
    with injected(Bug("test", "a bug of this test", replacements)):
        return run_plan(plan).failure


def test_probe_rules_refer_to_existing_endpoints():
    assert RULES.keys() <= {operation.endpoint for operation in OPERATIONS}


@pytest.mark.parametrize(
    ("value", "is_valid"),
    [
        ({"label": "a", "chat_id": None, "lasts_s": 1}, True),
        ({"label": "a" * 100, "chat_id": "7", "scope": "write"}, True),
        ({}, False),
        ({"label": ""}, False),
        ({"label": "a", "other": 1}, False),
        ({"label": "a", "lasts_s": True}, False),
        ({"label": "a", "lasts_s": 0}, False),
        ({"label": "a", "chat_id": "7\n"}, False),
        ({"label": "a", "scope": "all"}, False),
    ],
)
def test_values_are_compared_with_schemas(value, is_valid):
    assert conforms(value, {"$ref": "#/components/schemas/NewToken"}) == is_valid


def omit_cache_control(original, *given):
    return original(*given).replace(b"cache-control: no-store\r\n", b"")


BUGS = {
    "invalid-request: parameter": wrap(
        binding, "parse_query", lambda original, query, known: dict(parse_qsl(query, True))
    ),
    "invalid-request: duplicate key": wrap(request_body, "_reject_duplicate_keys", lambda *_: None),
    "invalid-request: path": wrap(dispatcher, "unquote", lambda original, path: original(path).removesuffix("\n")),
    "leader-headers: no URL": wrap(Node, "leadership", lambda original, self: original(self)._replace(leader_url="")),
    "valid-request": wrap(parameters, "words_in", lambda original, text: original(text + " more")),
    "declared-response: header": wrap(CommonHeaders, "lines", omit_cache_control),
    "declared-response: body": wrap(Problem, "body", lambda original, self: original(self).replace(b"title", b"name")),
}


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_probes_expose_an_injected_api_bug(name):
    assert run_probes(BUGS[name]).property == name.partition(":")[0]
