"""The check of ``load``, with stand-ins for its calls and for the links to three instances."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.harness.checks.commands.load_command import Balancer, LoadCommand, TrafficWatcher
from telegraft.harness.checks.tests.support import VALID, check_of, clients_of, cluster_of, outcome, record
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.systems.service.tests.test_commands import BOTH, adapter
from telegraft.harness.workloads.recorded_calls import Completion

SUCCESS = ("load", None, 1, None)


@pytest.fixture
def link():
    return Mock(taps={}, **{"statistics.return_value.forward_bytes": 0})


@pytest.fixture
def prepared(tmp_path, link):
    def prepared(model="load", reached=(1, 2, 3), peer_bytes=0, calls=(SUCCESS,)):
        cluster = cluster_of(
            nodes_with_clients=lambda: set(reached),
            peer_bytes=lambda nodes: peer_bytes,
            from_clients=lambda: [(1, link)],
        )
        check = check_of(LoadCommand, cluster, adapter(tmp_path, BOTH)(), model=model, adapter="app.toml")
        record(check, tmp_path, calls)
        return check

    return prepared


async def test_load_returns_to_a_restarted_node():
    cluster = cluster_of()
    caller = AsyncMock()
    balancer = Balancer(caller, cluster, iter(range(6)))
    for state in ["down"] * 3 + ["up"] * 3:
        cluster.nodes[1].state = state
        await balancer.call("load", 1, node=None, timeout_s=1)
    assert [call.kwargs["node"] for call in caller.call.call_args_list] == [2, 3, 2, 1, 2, 3]


@pytest.mark.parametrize(("node", "sent", "expected"), [(1, 5, "fail"), (1, 6, "ok"), (4, 6, "fail")])
async def test_load_succeeds_only_with_traffic_to_the_front(node, sent, expected):
    link = Mock()
    link.statistics.side_effect = [SimpleNamespace(forward_bytes=total) for total in (5, sent)]
    caller = SimpleNamespace(call=AsyncMock(return_value=Completion("ok", {"node": 1})))
    watcher = TrafficWatcher(caller, SimpleNamespace(from_clients=lambda: [(node, link)]), nodes=(1, 2, 3))
    assert (await watcher.call("load", 1, node=None, timeout_s=1)).outcome == expected


async def test_only_calls_of_load_are_balanced_and_watched(prepared):
    caller = SimpleNamespace(call=AsyncMock(return_value=Completion("ok", {"node": 1})))
    assert prepared("set").watching(caller, ()) is caller

    done = await prepared().watching(caller, ()).call("load", 1, node=None, timeout_s=1)
    assert done.outcome == "fail"
    caller.call.assert_awaited_once_with("load", 1, node=1, timeout_s=1)


@pytest.mark.parametrize(
    ("reached", "peer_bytes", "expected"),
    [({1, 2, 3}, 0, "valid"), ({1}, 0, "unknown host-ignored"), ({1}, 9, "valid nodes-not-asked")],
)
def test_load_must_reach_each_instance_that_is_no_replica(prepared, reached, peer_bytes, expected):
    assert outcome(prepared(reached=reached, peer_bytes=peer_bytes), VALID) == expected


@pytest.mark.parametrize(("status", "expected"), [(200, "valid"), (404, "unknown only-error-responses")])
async def test_load_must_get_more_than_errors(prepared, link, status, expected):
    check = prepared()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(check.during_workload)
        await wait_all_tasks_blocked()
        link.taps[Direction.BACKWARD](link, b"HTTP/1.1 %d Reason\r\n\r\n" % status)
        nursery.cancel_scope.cancel()
    assert outcome(check, VALID) == expected


@pytest.mark.parametrize(
    ("model", "works", "ends"), [("load", True, False), ("load", False, True), ("set", False, False)]
)
async def test_load_that_never_works_alone_ends_the_run(prepared, autojump_clock, model, works, ends):
    check = prepared(model, calls=[SUCCESS] if works else [])
    clients = clients_of(check.run, check.system)
    clients._list = clients._list._replace(checks=[check])
    clients._create_workload = Mock()
    clients.workload = AsyncMock()
    assert await clients.begin() != ends
    assert check.run.course.has_ended_early == ends
    assert check.run.recorder.counted_successes == 0


async def test_early_end_of_another_workload_is_left_to_its_control(prepared):
    assert await prepared("set").before_clients(AsyncMock()) is None
