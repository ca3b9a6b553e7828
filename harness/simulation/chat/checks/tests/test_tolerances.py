"""Each tolerance of a check, from both sides. Mocks stand in for the cluster, so nothing is simulated."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from telegraft.harness.simulation.chat.checks import distance, serving
from telegraft.harness.simulation.chat.checks.bounds import Bounds
from telegraft.harness.simulation.chat.checks.timestamps import Timestamps
from telegraft.harness.simulation.checks import storage
from telegraft.harness.simulation.checks.node.readiness import ReadinessCheck
from telegraft.harness.simulation.checks.node.requests import Causes, RequestCheck
from telegraft.harness.simulation.checks.node.ticks import TickCheck
from telegraft.harness.simulation.checks.peer_links import PEER_PORT, PeerLinks
from telegraft.impl.raft.events import Tick


@pytest.fixture
def journal():
    return MagicMock()


@pytest.fixture
def watch():
    """Watches a node with a tick of one second, which may sleep for three ticks."""
    watch = MagicMock(clock=SimpleNamespace(now=0))
    watch.process.resumed_s = -1
    watch.process.node.raft.config = SimpleNamespace(tick_ms=1000, election_ticks=9)
    return watch


@pytest.mark.parametrize(
    ("now_s", "ticks", "was_paused", "lease_error_ms", "fails"),
    [
        (0.9991, 1, False, 0, False),
        (0.9989, 1, False, 0, True),
        (2.0009, 1, False, 0, False),
        (2.0011, 1, False, 0, True),
        (4, 4, False, 0, False),
        (5, 5, False, 0, True),
        (60, 5, True, 0, False),
        (60, 6, True, 0, True),
        (1, 1, False, 2, False),
        (1, 1, False, 3, True),
        (1, 1, False, -2, False),
        (1, 1, False, -3, True),
    ],
)
def test_ticks_and_the_lease_clock_must_keep_pace(watch, now_s, ticks, was_paused, lease_error_ms, fails):
    check = TickCheck(watch)
    check._check_lease_clock(0)
    watch.clock.now = now_s
    if was_paused:
        watch.process.resumed_s = now_s
    check._on_step(None, Tick(0, round(now_s * 1000) + lease_error_ms, ticks), None)
    assert watch.fail.called == fails


@pytest.mark.parametrize(("ticks", "match", "fails"), [(40, 7, False), (41, 7, True), (41, 6, False)])
def test_leader_out_of_service_has_four_election_timeouts_to_hand_over(watch, ticks, match, fails):
    core = MagicMock(role="leader", commit_index=7, progress={2: SimpleNamespace(backlog=0, match=match)})
    core.configuration.voters = {1, 2}
    core.settings.election_ticks = 10
    ReadinessCheck(watch)._on_step(core, Tick(0, count=ticks), None)
    assert watch.fail.called == fails


@pytest.mark.parametrize(("deadline_s", "is_too_early"), [(4, False), (4.01, True)])
def test_request_may_give_up_four_retry_pauses_early(watch, deadline_s, is_too_early):
    watch.process.node.raft.limits.retry_pause_s = 1
    assert RequestCheck(watch, None, Causes())._has_time(SimpleNamespace(deadline=deadline_s)) == is_too_early


@pytest.mark.parametrize(("sends_by_second", "fails"), [([500, 500], False), ([501], True)])
def test_entry_may_be_sent_500_times_in_a_second(journal, sends_by_second, fails):
    cluster = MagicMock()
    check = Bounds(cluster, journal)
    append = SimpleNamespace(term=1, source=1, target=2, entries=[SimpleNamespace(index=1)])
    for second, sends in enumerate(sends_by_second):
        cluster.clock.now = second
        for _ in range(sends):
            check._count_send(append)
    assert journal.fail.called == fails


@pytest.mark.parametrize(("silence_s", "fails"), [(3.5, False), (3.51, True)])
def test_silent_stream_must_be_given_up(journal, silence_s, fails):
    sock = MagicMock(dialed=("peer", PEER_PORT), held_since_s=0)
    sock.process.clock.now = silence_s
    PeerLinks(MagicMock(), journal)._check_write(sock, b"data")
    assert journal.fail.called == fails


@pytest.mark.parametrize(("missing_s", "fails"), [(7.9, False), (8.1, True)])
async def test_missing_link_has_eight_seconds_to_return(journal, autojump_clock, missing_s, fails):
    check = PeerLinks(MagicMock(), journal)
    check._missing_link = lambda: "no link" if trio.current_time() < missing_s else ""
    await check.check_at_rest()
    assert journal.fail.called == fails


class TrioClock:
    @property
    def now(self):
        return trio.current_time()


def timestamps(journal, wrong_clocks, error_ms):
    machines = {node: SimpleNamespace(had_wrong_clock=node < wrong_clocks) for node in range(3)}
    cluster = MagicMock(machines=machines, clock=TrioClock())
    cluster.nodes.get().execute = AsyncMock()
    check = Timestamps(cluster, MagicMock(), journal)
    check._error_ms = lambda write: error_ms()
    return check


@pytest.mark.parametrize(
    ("voters", "wrong_clocks", "error_ms", "fails"),
    [(2, 1, 4000, False), (2, 1, 4001, True), (2, 2, 4001, False), (1, 0, 4001, True), (1, 1, 4001, False)],
)
def test_write_may_be_dated_four_seconds_ahead_unless_wrong_clocks_prevail(
    journal, voters, wrong_clocks, error_ms, fails
):
    check = timestamps(journal, wrong_clocks, lambda: error_ms)
    check._note_voters(SimpleNamespace(configuration=SimpleNamespace(voters=range(voters))))
    check._check_write(SimpleNamespace(command=None))
    assert journal.fail.called == fails


@pytest.mark.parametrize(
    ("error_ms", "lasts_s", "fails"), [(4000, 60, False), (-4001, 60, True), (4001, 9.9, False), (4001, 10.3, True)]
)
async def test_timestamps_have_ten_seconds_to_recover(journal, autojump_clock, error_ms, lasts_s, fails):
    await timestamps(journal, 1, lambda: error_ms if trio.current_time() < lasts_s else 0).check_recovery()
    assert journal.fail.called == fails


@pytest.fixture
def distant(journal):
    peers = SimpleNamespace(round_trip_s=1, bytes_per_s=1000)
    clients = SimpleNamespace(round_trip_s=100, bytes_per_s=1000)
    plan = SimpleNamespace(peer_link=peers, client_link=clients, latency_s=(0, 0))
    return distance.DistanceChecks(plan, SimpleNamespace(tls=False), journal)


@pytest.mark.parametrize(
    ("promise", "size_bytes", "limit_s"),
    [
        (distance.MESSAGE, 0, 202.3),
        (distance.MESSAGE, 10_000, 215.3),
        (distance.REQUEST, 0, 312.5),
        (distance.FIRST_REQUEST, 0, 512.5),
        (distance.DELIVERY, 0, 201.2),
        (distance.MESSAGE_BESIDE_BULK, 0, 205),
        (distance.UPLOAD, 0, 1224.5),
        (distance.DOWNLOAD, 0, 404.2),
        (distance.CATCH_UP, 0, 15.5),
        (distance.FAILOVER, 0, 233),
    ],
)
async def test_distant_work_must_end_within_its_promise(distant, journal, autojump_clock, promise, size_bytes, limit_s):
    for excess_s in (-0.01, 0.01):
        with distant.within(promise, "work", peer_bytes=size_bytes):
            await trio.sleep(limit_s + excess_s)
        assert journal.fail.called == (excess_s > 0)


@pytest.mark.parametrize(("sent_bytes", "fails"), [(1100, False), (1101, True)])
def test_node_may_be_sent_a_tenth_more_than_it_lacks(distant, journal, sent_bytes, fails):
    distant.check_sent("work", sent_bytes, 1000)
    assert journal.fail.called == fails


@pytest.mark.parametrize(("failing_s", "fails"), [(10, False), (10.01, True)])
async def test_ready_node_may_fail_reads_for_ten_seconds(distant, journal, autojump_clock, failing_s, fails):
    distant.check_readiness(1, trio.current_time() - failing_s, has_read=False, is_ready=True)
    assert journal.fail.called == fails


@pytest.mark.parametrize(("latency_s", "fails"), [(0.0009, False), (0.00091, True)])
async def test_request_on_fast_links_must_be_prompt(journal, autojump_clock, monkeypatch, latency_s, fails):
    monkeypatch.setattr(serving, "_best_latency_s", AsyncMock(return_value=latency_s))
    monkeypatch.setattr(serving, "replace", MagicMock())
    cluster = MagicMock()
    cluster.network.longest_round_trip_s.return_value = 0
    await serving.check_latency(cluster, journal)
    assert journal.fail.called == fails


@pytest.mark.parametrize(("files", "fails"), [(5, False), (6, True)])
def test_node_may_keep_five_files_open(tmp_path, files, fails):
    check = MagicMock(_unconfirmed={}, _syncs_to_comparison=0)
    check._process.disk.open_files = [SimpleNamespace(path=tmp_path)] * files
    storage._NodeStorage._check_persisted(check, 1)
    assert check._fail.called == fails


@pytest.mark.parametrize(("ticks", "checks", "fails"), [(49, 34, False), (50, 34, True), (49, 35, True)])
def test_leader_must_notice_a_hung_disk_in_time(monkeypatch, ticks, checks, fails):
    monkeypatch.setattr(storage, "check_interval_s", lambda config, limits: 1)
    check = MagicMock(_was_leader=True, _stalled_ticks=0, _stalled_checks=checks - 1, _next_check_s=0)
    check._process.clock.now = 0
    check._raft.config.election_ticks = 10
    check._raft.alarms.blocking = None
    core = SimpleNamespace(role="leader", durability=SimpleNamespace(disk_full=False))
    storage._NodeStorage._check_hang(check, core, Tick(0, count=ticks))
    assert check._fail.called == fails
