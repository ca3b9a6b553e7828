"""A result stays stored for as long as a retry may ask for it, and takes no space after that."""

import pytest
import trio

from telegraft.impl.embedded.tests.clusters import PATIENCE_S, Journal, alone, retried, running

pytestmark = pytest.mark.long

LARGE_BYTES = 1_000_000
SMALL_BYTES = 10_000


class Blobs(Journal):
    """Returns as many bytes as a command asks for."""

    def apply(self, size_bytes):
        return bytes([super().apply(size_bytes)]) * size_bytes


async def execute(node, size_bytes, request_id=None):
    return await retried(node.execute, size_bytes, request_id=request_id, timeout_s=PATIENCE_S)


async def stored_results(node, file):
    """Return how many results of ``SMALL_BYTES`` a backup holds."""
    await retried(node.backup, file)
    return file.stat().st_size // SMALL_BYTES


@pytest.mark.parametrize("options", [{}, {"keep_responses": 21}])
async def test_retry_gets_its_result_after_20_mb_of_other_results(tmp_path, options):
    async with alone(tmp_path, Blobs(), **options) as node:
        first = await execute(node, 100, "first")
        for number in range(20):
            await execute(node, LARGE_BYTES, f"large {number}")
        assert await execute(node, 100, "first") == first


async def test_results_of_calls_without_an_id_do_not_accumulate_even_across_restarts(tmp_path):
    like_a_uuid = "0123456789abcdef" * 2
    for start in range(3):
        async with alone(tmp_path / "data", Blobs()) as node:
            assert await execute(node, 100, like_a_uuid) == bytes([1]) * 100
            for _ in range(4):
                await execute(node, SMALL_BYTES)
            assert await stored_results(node, tmp_path / f"{start}.backup") == 1


@pytest.mark.parametrize("options", [{"keep_responses": 1}, {"keep_response_bytes": 0}])
async def test_call_without_an_id_gets_its_result_under_the_lowest_limits(tmp_path, options):
    async with alone(tmp_path, Blobs(), **options) as node:
        for number in (1, 2, 3):
            assert await execute(node, 100) == bytes([number]) * 100


async def test_call_without_an_id_gets_its_result_if_the_node_repeats_it_after_many_others(tmp_path, monkeypatch):
    async def lose_first_response(*arguments):
        monkeypatch.undo()
        await run_on_leader(*arguments)
        for _ in range(9):
            for node in cluster.nodes.values():
                await execute(node, LARGE_BYTES)
        return await run_on_leader(*arguments)

    async with running(tmp_path, count=2, machine=Blobs) as cluster:
        requests = cluster.nodes[1]._member.raft.requests
        run_on_leader = requests.run_on_leader
        monkeypatch.setattr(requests, "run_on_leader", lose_first_response)
        assert await execute(cluster.nodes[1], 100) == bytes([1]) * 100


async def test_cancelled_call_without_an_id_holds_no_later_results(tmp_path):
    async with alone(tmp_path / "data", Blobs()) as node:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(execute, node, SMALL_BYTES)
            while not node._member._anonymous_calls:
                await trio.lowlevel.checkpoint()
            nursery.cancel_scope.cancel()

        for _ in range(4):
            await execute(node, SMALL_BYTES)
        assert await stored_results(node, tmp_path / "backup") == 1
