"""The time that a capture excuses, in virtual time."""

from types import SimpleNamespace

import pytest
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.replication.captures import GRACE_RATIO, MAX_EXCUSED_S, MAX_PAUSE_S, PAUSE_RATIO, Captures
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft.configuration import initial_configuration

TIMEOUT_S = 5


def captures_of(leader_id, *acked_rounds, send_heartbeats=trio.lowlevel.checkpoint):
    """Node 1 of three. If it leads, its last round is 7."""
    core = SimpleNamespace(
        node_id=1,
        leader_id=leader_id,
        leader=SimpleNamespace(round=7) if leader_id == 1 else None,
        peers=(2, 3),
        progress={peer: SimpleNamespace(round_acked=number) for peer, number in enumerate(acked_rounds, 2)},
        configuration=initial_configuration((1, 2, 3)),
    )
    config = SimpleNamespace(tick_ms=10, heartbeat_ticks=6)
    return Captures(config, SimpleNamespace(core=core), lambda call, *arguments: call(*arguments), send_heartbeats)


async def time_out(deadline):
    await trio.sleep_until(deadline)
    raise NotDone(reasons.READ_TIMEOUT, "late")


@pytest.mark.parametrize(
    ("capture_s", "excused_s"),
    [(0.05, 0), (2, 2 + 2 * GRACE_RATIO), (30, 40), (10_000, MAX_EXCUSED_S)],
)
async def test_request_without_an_answer_ends_after_its_timeout_and_the_excused_time(
    autojump_clock, nursery, capture_s, excused_s
):
    captures = captures_of(2)
    nursery.start_soon(captures.run_shared, trio.sleep, capture_s)
    with pytest.raises(NotDone):
        await captures.outlast(time_out, TIMEOUT_S)
    assert trio.current_time() == pytest.approx(TIMEOUT_S + excused_s, abs=0.1)


async def test_earlier_capture_gives_a_request_no_time(autojump_clock):
    captures = captures_of(2)
    await captures.run_shared(trio.sleep, 1)
    await trio.sleep_until(100)
    with pytest.raises(NotDone):
        await captures.outlast(time_out, TIMEOUT_S)
    assert trio.current_time() == 100 + TIMEOUT_S


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        ([OutcomeUnknown("late"), NotDone(reasons.OVERLOADED, "full")], "done"),
        ([OutcomeUnknown("late"), NotDone(reasons.DISK_FULL, "full")], OutcomeUnknown),
        ([NotDone(reasons.DISK_FULL, "full")], NotDone),
    ],
)
async def test_only_what_a_capture_explains_is_repeated_and_an_unknown_outcome_stays_unknown(
    autojump_clock, nursery, errors, expected
):
    async def attempt(_deadline):
        await trio.sleep(1)
        for error in remaining:
            raise error
        return "done"

    remaining = iter(errors)
    captures = captures_of(2)
    nursery.start_soon(captures.run_shared, trio.sleep, 20)
    try:
        outcome = await captures.outlast(attempt, TIMEOUT_S)
    except (NotDone, OutcomeUnknown) as error:
        outcome = type(error)
    assert outcome == expected


@pytest.mark.parametrize(
    ("leader_id", "acked_rounds", "lost", "is_held"),
    [
        (2, (), (), True),
        (2, (), (3,), True),
        (2, (), (2,), False),
        (0, (), (), False),
        (1, (6, 6), (), True),
        (1, (6, 6), (2,), True),
        (1, (6, 6), (2, 3), False),
        (1, (6, 7), (), False),
    ],
)
async def test_clock_is_held_only_while_a_connected_peer_may_be_capturing(
    autojump_clock, nursery, leader_id, acked_rounds, lost, is_held
):
    captures = captures_of(leader_id, *acked_rounds)
    nursery.start_soon(captures.run_shared, trio.sleep, 1)
    await trio.sleep(0.01)
    for peer in lost:
        captures.on_loss(peer)

    held = []
    for time_s in (0.02, 0.5, GRACE_RATIO + 0.9, GRACE_RATIO + 1.1):
        await trio.sleep_until(time_s)
        held.append(captures.holds_clock())
    assert held == [False, is_held, is_held, False]


async def test_leader_sends_heartbeats_first_but_does_not_wait_long_for_answers(autojump_clock):
    async def started_s():
        return trio.current_time()

    captures = captures_of(1, 7, 7, send_heartbeats=trio.sleep_forever)
    assert [await captures.run_shared(started_s) for _ in range(2)] == pytest.approx([0.06, 0.07])


async def test_pause_is_a_multiple_of_the_duration(autojump_clock):
    captures = captures_of(2)
    await captures.run_shared(trio.sleep, 0.05)
    assert not captures.postpones(0)
    await captures.run_shared(trio.sleep, 1)
    await trio.sleep(PAUSE_RATIO - 0.1)
    assert captures.postpones(0)
    await trio.sleep(0.2)
    assert not captures.postpones(0)


async def test_captures_of_one_node_alone_hold_no_clock_and_put_off_no_comparison_for_ever(autojump_clock, nursery):
    async def poll():
        while True:
            await captures.run(trio.sleep, 1)
            await trio.sleep(1)

    captures = captures_of(2)
    nursery.start_soon(poll)
    for time_s in (0.5, 1.5):
        await trio.sleep_until(time_s)
        assert not captures.holds_clock()
    with pytest.raises(NotDone):
        await captures.outlast(time_out, TIMEOUT_S)
    assert trio.current_time() < 1.5 + 2 * TIMEOUT_S + 1

    assert captures.postpones(0)
    await trio.sleep_until(MAX_PAUSE_S)
    assert not captures.postpones(0)
