"""The leader samples and reports write latency."""

import pytest
import trio

from impl.node.driver import SAMPLE_INTERVAL_S, SAMPLE_LIFETIME_S, WriteLatencySampler
from impl.node.tests.chatting import chatting


def test_a_write_that_hangs_shows_before_it_ends():
    times = WriteLatencySampler()
    assert times.latest_s(1.0) is None
    times.begin(7, since_s=1.0)
    times.end(now_s=1.5)
    assert (times.latest_s(9.0), times.measured, times.total_s) == (0.5, 1, 0.5)
    times.begin(8, since_s=10.0)
    assert times.latest_s(10.25) == 0.5
    assert times.latest_s(1.5 + SAMPLE_LIFETIME_S) == 1.5  # the one under way
    assert times.latest_s(12.0) == 2.0
    times.end(now_s=12.0)
    assert times.latest_s(12.0 + SAMPLE_LIFETIME_S) is None  # it says nothing of the present
    times.forget()
    assert times.latest_s(13.0) is None


async def test_the_leader_alone_reports_the_time_from_the_arrival_to_the_reply(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await trio.sleep(SAMPLE_INTERVAL_S)
        began_s = trio.current_time()
        await chat.send(chat.leader, "a")
        took_ms = (trio.current_time() - began_s) * 1000
        assert took_ms > 0
        assert chat.leader.status().write_ms == pytest.approx(took_ms, abs=0.1)
        measured = chat.leader.statistics().driver.measured_writes
        await chat.send(chat.leader, "b")
        assert chat.leader.statistics().driver.measured_writes == measured, "most are not measured"
        assert [chat.cluster.nodes[other].status().write_ms for other in chat.followers] == [None, None]


@pytest.mark.long
async def test_a_former_leader_reports_no_write_latency(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await chat.send(chat.leader, "a")
        chat.cluster.isolate(chat.leader_id)
        await chat.cluster.leader(among=set(chat.followers))
        await trio.sleep(2)  # without a majority it stops to lead
        status = chat.leader.status()
        assert (status.role != "leader", status.write_ms) == (True, None)
