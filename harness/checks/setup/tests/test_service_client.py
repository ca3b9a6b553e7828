"""What the client of a TOML file has got wrong, and what that excuses."""

from types import SimpleNamespace

import pytest

from telegraft.harness.checks.setup.service_client import ServiceClient
from telegraft.harness.checks.tests.support import (
    VALID,
    check_of,
    cluster_of,
    invalid,
    outcome,
    record,
    service,
)


def client(folder, reached=(1, 2, 3)):
    check = check_of(ServiceClient, cluster_of(nodes_with_clients=lambda: set(reached)), service(folder))
    record(check, folder, [("write", "a", 1, None), ("read", "a", None, None), ("read", "a", None, 2)])
    return check


@pytest.mark.parametrize(
    ("reached", "expected"), [((), "unknown host-ignored"), ((1,), "{} nodes-not-asked"), ((1, 2, 3), "{}")]
)
def test_one_reached_node_is_enough(tmp_path, reached, expected):
    for history in (VALID, invalid()):
        assert outcome(client(tmp_path, reached), history) == expected.format(history.verdict)


def test_extra_answer_makes_any_history_unknown(tmp_path):
    check = client(tmp_path)
    check.system.extra_answer = lambda: "ok"
    assert outcome(check, VALID) == outcome(check, invalid()) == "unknown extra-answer"


@pytest.mark.parametrize(
    ("anomaly", "core", "verdict"),
    [("stale-read", [0, 2], "unknown"), ("stale-read", [0, 4], "invalid"), ("phantom", [0, 2], "invalid")],
)
def test_error_that_was_taken_for_null_excuses_only_an_empty_read(tmp_path, anomaly, core, verdict):
    check = client(tmp_path)
    check.system.statuses = SimpleNamespace(error_as_null=500, error_as_refusal=0)
    assert outcome(check, invalid(anomaly, core=core)) == f"{verdict} error-taken-for-null"
    assert outcome(check, VALID) == "valid"
