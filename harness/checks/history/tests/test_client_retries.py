"""A violating update that was acknowledged across a broken connection gets a warning."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from telegraft.harness.checks.history import client_retries
from telegraft.harness.checks.tests.support import (
    VALID,
    check_of,
    cluster_of,
    invalid,
    outcome,
    record,
    service,
)
from telegraft.harness.workloads.recorded_calls import Completion
from telegraft.harness.workloads.workload import FINAL_READ

WARNED = "invalid sent-again-suspected"


def watcher(reset_s=5.0, adapter="store.py", system=None):
    cluster = cluster_of(4, from_clients=lambda: [(1, SimpleNamespace(reset_s=reset_s))])
    return check_of(client_retries.ClientRetries, cluster, system, adapter=adapter)


async def call(check, f="add", ending="ok", sent_s=4.9):
    async def answer(*arguments, **options):
        return Completion(ending, {}, sent_s)

    request = {"key": "a", "value": 1}
    check.run.recorder.invoke(1, f, request)
    await check.watching(SimpleNamespace(call=answer), ["read"]).call(f, request, node=1, timeout_s=1)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, WARNED),
        ({"sent_s": 5.0}, "invalid"),
        ({"f": "read"}, "invalid"),
        ({"f": FINAL_READ}, "invalid"),
        ({"ending": "info"}, "invalid"),
    ],
)
async def test_only_an_acknowledged_update_from_before_the_reset_is_suspected(changes, expected):
    check = watcher()
    await call(check, **changes)
    assert outcome(check, invalid("overcount", core=[0, 2])) == expected


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (VALID, "valid"),
        (invalid("lost-write", core=[0, 2]), "invalid"),
        (invalid("undercount", core=[0, 2]), "invalid"),
        (invalid("overcount", core=[2, 4]), "invalid"),
        (invalid("overcount", core=[2, 4], sources=[0]), WARNED),
    ],
)
async def test_update_must_be_part_of_a_violation_that_a_repeat_can_cause(tmp_path, history, expected):
    check = watcher()
    await call(check)
    record(check, tmp_path, [("add", "a", 1, None)] * 3)
    assert outcome(check, history) == expected


@pytest.mark.parametrize(("suspects", "expected"), [({0: "a"}, WARNED), ({0: "b"}, "invalid"), ({4: "a"}, "invalid")])
def test_read_that_is_wrong_by_itself_points_to_earlier_updates_of_its_key(tmp_path, suspects, expected):
    check = watcher()
    record(check, tmp_path, [("add", "a", 1, None), ("read", "a", None, 2)])
    check.suspects = suspects
    assert outcome(check, invalid("overcount", core=[2])) == expected


@pytest.mark.parametrize(
    ("number", "states", "counts"),
    [(1, "down up", True), (1, "down", False), (1, "paused up", False), (4, "down up", False)],
)
async def test_kill_counts_once_a_node_with_clients_has_restarted(number, states, counts):
    check = watcher(reset_s=-math.inf)
    node = check.cluster.nodes[number]
    for node.state in states.split():
        check.node_changed(node)
    await call(check, sent_s=0)
    assert bool(check.suspects) == counts


async def test_clients_of_the_harness_are_not_suspected(tmp_path):
    with_http = service(tmp_path)
    with_http.description = SimpleNamespace(client=None)
    for check in (watcher(adapter="etcd"), watcher(adapter="store.toml", system=with_http)):
        await call(check)
        assert not check.suspects


async def test_links_are_listed_once_and_their_later_resets_count():
    check = watcher()
    link = SimpleNamespace(reset_s=0)
    listed = check.cluster.links.from_clients = Mock(return_value=[(1, link)])
    await call(check)
    link.reset_s = 5
    assert (check.last_break_s, listed.call_count) == (5, 1)
