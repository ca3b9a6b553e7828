"""The default rates of reads and files bind a user only while another is active, at any node."""

from dataclasses import replace

import pytest
import trio

from telegraft.impl.api import costs
from telegraft.impl.api.active_users import ACTIVE_S, MAX_REPORTS_PER_PERIOD, ActiveUsers
from telegraft.impl.api.costs import Cost
from telegraft.impl.api.quotas import Quotas, quota_key
from telegraft.impl.api.tests.subscription_server import Events, subscription_server
from telegraft.impl.http.limits import DOWNLOAD_BYTES_PER_S, FILE_BURST_S, UPLOAD_BYTES_PER_S, WRITE_BURST_S
from telegraft.impl.http.problems import Problem
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S
from telegraft.impl.runtime.limits import DEFAULT_LIMITS

ANN, BOB = 1, 2
ADDRESS = "127.0.0.1"
READS_PER_S = DEFAULT_LIMITS.read_cost_per_s

paced_kinds = pytest.mark.parametrize(
    ("cost", "per_s", "burst_s"),
    [
        (costs.READ, READS_PER_S, 1),
        (costs.UPLOAD, UPLOAD_BYTES_PER_S // costs.BYTES_PER_UNIT, FILE_BURST_S),
        (costs.DOWNLOAD, DOWNLOAD_BYTES_PER_S // costs.BYTES_PER_UNIT, FILE_BURST_S),
    ],
    ids=["reads", "uploads", "downloads"],
)


def turn(quotas, client, cost=costs.READ, units=0):
    return quotas.turn(client, cost, units, 60.0, lambda: False)


async def spend(quotas, client, cost, units, *, beside=None):
    """Use ``units`` in 100 requests, each after one of the client ``beside``. Return the seconds that this takes."""
    began_s = trio.current_time()
    for _ in range(100):
        if beside is not None:
            async with turn(quotas, beside):
                pass
        async with turn(quotas, client, cost, units // 100):
            pass
    return trio.current_time() - began_s


@paced_kinds
@pytest.mark.parametrize(
    ("writes_per_s", "client", "beside", "is_paced"),
    [
        (None, ANN, None, False),
        (None, ANN, ADDRESS, False),
        (None, ANN, BOB, True),
        (None, ADDRESS, None, True),
        (DEFAULT_WRITES_PER_S, ANN, None, True),
    ],
    ids=["alone", "beside monitoring", "beside a user", "address", "configured"],
)
async def test_only_a_lone_user_exceeds_a_default_rate(
    autojump_clock, cost, per_s, burst_s, writes_per_s, client, beside, is_paced
):
    taken_s = await spend(Quotas(writes_per_s), client, cost, 10 * per_s, beside=beside)
    assert taken_s == pytest.approx(10 - burst_s if is_paced else 0, abs=0.2)


@paced_kinds
async def test_user_who_was_alone_has_neither_a_debt_nor_a_burst(autojump_clock, cost, per_s, burst_s):
    quotas = Quotas(None)
    await spend(quotas, ANN, cost, 100 * per_s)
    async with turn(quotas, ANN, cost) as last:
        last.charge(100 * per_s)
    assert await spend(quotas, ANN, cost, 4 * per_s, beside=BOB) == pytest.approx(4, abs=0.1)


async def test_two_accounts_pace_each_other(autojump_clock):
    quotas = Quotas(None)
    async with trio.open_nursery() as nursery:
        for user in (ANN, BOB):
            async with turn(quotas, user):
                nursery.start_soon(spend, quotas, user, costs.READ, 10 * READS_PER_S)
    assert trio.current_time() == pytest.approx(9, abs=0.2)


async def test_waiting_read_starts_once_the_other_user_is_inactive(autojump_clock):
    quotas = Quotas(None)
    async with turn(quotas, BOB), turn(quotas, ANN) as large:
        large.charge(30 * READS_PER_S)
    async with turn(quotas, ANN) as waiting:
        assert waiting.waited_s == pytest.approx(ACTIVE_S, abs=0.01)


async def test_lone_user_keeps_the_limits_on_writes_and_on_work_in_flight(autojump_clock):
    quotas = Quotas(None)
    with pytest.raises(Problem):
        await spend(quotas, ANN, costs.MESSAGE, round(2 * WRITE_BURST_S * DEFAULT_WRITES_PER_S))

    for _ in range(DEFAULT_LIMITS.max_cost_in_flight):
        assert turn(quotas, ANN, Cost(False, 1, 1)).try_enter()
    assert not turn(quotas, ANN).try_enter()


async def test_reports_are_bounded_and_keep_two_users_active_at_another_node(autojump_clock):
    here, there = ActiveUsers(), ActiveUsers()
    reports = []

    def broadcast(report):
        reports.append(report)
        there.receive_report(1, report)

    here.broadcast = broadcast
    for user in (ANN, ANN, ANN, BOB, *range(3, 100)):
        here.note(user)
    assert len(reports) == MAX_REPORTS_PER_PERIOD
    assert [there.alone_in_s(user) for user in (ANN, BOB, 3)] == [ACTIVE_S] * 3

    for _ in range(50):
        await trio.sleep(ACTIVE_S / 10)
        here.note(ANN)
        assert there.alone_in_s(BOB)
    assert there.alone_in_s(ANN) == 0


async def test_invalid_report_is_ignored(autojump_clock):
    users = ActiveUsers()
    for report in (b"", b"\xc1", b"\xa1x"):
        users.receive_report(1, report)
    assert users.alone_in_s(ANN) == 0


@pytest.mark.long
@pytest.mark.parametrize("is_behind", [False, True])
async def test_subscriber_is_active_only_while_it_is_behind(autojump_clock, is_behind):
    quotas = Quotas(None)
    async with subscription_server(replace(DEFAULT_LIMITS, read_events=2), quotas) as (service, connect):
        positions = await service.say(*"abcdefgh")
        since = 0 if is_behind else positions[-1]
        await PlainClient(connect()).ask(request_bytes("GET", f"/v1/sync?since={since}", Telegraft_User=service.bob))
        assert await Events(connect()).listen(f"/v1/events?since={since}", service.bob) == 200
        assert bool(quotas.active_users.alone_in_s(ANN)) == is_behind


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"user_writes_per_s": DEFAULT_WRITES_PER_S}], ids=["default", "configured"])
async def test_read_at_one_follower_paces_other_users_at_every_node(tmp_path, virtual_clock, options):
    async with chatting(tmp_path, **options) as chat:
        machines = chat.cluster.machines

        def is_paced(user):
            """Return for each node whether it holds up the second of two reads that exceed a burst."""
            quotas = [machine.process.server.quotas.reads for machine in machines.values()]
            for quota in quotas:
                quota.take(user, 2 * quota.rate.burst, on_credit=True)
            return [bool(quota.take(user, 1)) for quota in quotas]

        is_configured = bool(options)
        assert is_paced(ANN) == [is_configured] * 3

        headers = {"Telegraft-User": str(chat.user)}
        response = await machines[chat.followers[0]].http("GET", "/v1/users/me/chats", headers=headers)
        assert response.status_code == 200
        await trio.sleep(ACTIVE_S / 2)
        assert is_paced(ANN) == [True] * 3
        assert is_paced(quota_key(chat.user, has_token=False)) == [is_configured] * 3

        await trio.sleep(ACTIVE_S)
        assert is_paced(ANN) == [is_configured] * 3
