"""A leader whose entries reach no quorum gives way, and stands again only once large messages pass."""

import pytest
from msgspec.structs import replace

from telegraft.impl.raft.events import Contact, Propose, Receive, Tick, Unreachable
from telegraft.impl.raft.leader import GIVE_WAY_ELECTION_TIMEOUTS, LAST_RESORT_ELECTION_TIMEOUTS, Leader
from telegraft.impl.raft.messages import AppendEntriesResponse, InstallSnapshotResponse, TimeoutNow
from telegraft.impl.raft.settings import Settings
from telegraft.impl.raft.stall import Stall
from telegraft.impl.raft.tests.single_member import acknowledge, append, ask, committed, flushed, heard, leader
from telegraft.model_checks.raft_cores.contract import ContractCore
from telegraft.model_checks.raft_cores.invariants import Violation

ELECTION_TICKS = 30
HEARTBEAT_TICKS = 3
FOREVER = 30
"""Election timeouts."""


def with_pending_entry(nodes=3):
    """Return a leader whose every step is checked against the specification. No follower has its last entry."""
    voters = tuple(range(1, nodes + 1))
    core = ContractCore(Settings(1, voters, election_ticks=ELECTION_TICKS, heartbeat_ticks=HEARTBEAT_TICKS))
    committed(leader(core), *voters[1:])
    core.step(Propose(((1, b"large"),)))
    flushed(core)
    return core


def timeouts_in_office(core, links):
    """Let each peer's link act at every tick."""
    for ticks in range(FOREVER * ELECTION_TICKS):
        for peer, link in links.items():
            link(core, peer, ticks)
        core.step(Tick(0))
        if core.leader is None:
            return (ticks + 1) / ELECTION_TICKS
    return FOREVER


def answer_heartbeat(core, peer):
    acknowledge(core, peer, core.progress[peer].match)


def pings_only(core, peer, _ticks):
    core.step(Contact(peer, core.term, 1))


def stuck_mid_message(core, peer, _ticks):
    core.step(Contact(peer, core.term, 1, is_mid_message=True))


def reopened(core, peer, ticks):
    """The connection times out again and again. A heartbeat and the start of the entry pass on each new one."""
    if ticks % 25 == 24:
        core.step(Unreachable(peer))
        answer_heartbeat(core, peer)
        core.step(Contact(peer, core.term, 1, has_moved=True))


def drops_entries_unnoticed(core, peer, ticks):
    progress = core.progress[peer]
    if ticks % HEARTBEAT_TICKS:
        return
    if not progress.replicating:
        answer_heartbeat(core, peer)
        return
    hint = (progress.match, core.term)
    core.step(Receive(AppendEntriesResponse(0, peer, 1, core.term, False, progress.next - 1, *hint, core.leader.round)))


def slow_disk(core, peer, ticks):
    if ticks % HEARTBEAT_TICKS == 0:
        answer_heartbeat(core, peer)


def slow_disk_after_a_loss(core, peer, ticks):
    if ticks == 0:
        core.step(Unreachable(peer))
    slow_disk(core, peer, ticks)


def slow_disk_and_restarts(core, peer, ticks):
    """Each outage is short, but together they are far longer than a stall may be."""
    phase = ticks % (5 * ELECTION_TICKS)
    if phase == 0:
        core.step(Unreachable(peer))
    if phase < ELECTION_TICKS:
        pings_only(core, peer, ticks)
    else:
        slow_disk(core, peer, ticks)


def busy_link(core, peer, _ticks):
    core.step(Contact(peer, core.term, 1, is_mid_message=True, has_moved=True))


def slow_link(core, peer, ticks):
    has_moved = ticks % (3 * ELECTION_TICKS) == 0
    core.step(Contact(peer, core.term, 1, is_mid_message=True, has_moved=has_moved))


@pytest.mark.parametrize("link", [pings_only, stuck_mid_message, reopened, drops_entries_unnoticed])
@pytest.mark.parametrize("nodes", [3, 5])
def test_a_leader_whose_entries_reach_no_quorum_gives_way_and_names_the_links(link, nodes):
    core = with_pending_entry(nodes)
    stuck = tuple(range(nodes // 2 + 1, nodes + 1))
    links = dict.fromkeys(range(2, nodes + 1), slow_disk) | dict.fromkeys(stuck, link)
    assert GIVE_WAY_ELECTION_TIMEOUTS <= timeouts_in_office(core, links) <= GIVE_WAY_ELECTION_TIMEOUTS + 1
    assert core.stalled_links == stuck


@pytest.mark.parametrize("link", [slow_disk, slow_disk_after_a_loss, slow_disk_and_restarts, slow_link])
def test_a_leader_stays_while_a_quorum_is_only_slow(link):
    assert timeouts_in_office(with_pending_entry(), {2: link, 3: pings_only}) == FOREVER


def test_a_leader_stays_while_its_followers_acknowledge_the_whole_log():
    core = committed(with_pending_entry(), 2, 3)
    assert timeouts_in_office(core, {2: reopened, 3: reopened}) == FOREVER


def test_a_leader_without_pending_entries_gives_way_if_only_pings_get_through():
    core = committed(with_pending_entry(), 2, 3)
    assert timeouts_in_office(core, {2: pings_only, 3: pings_only}) <= GIVE_WAY_ELECTION_TIMEOUTS + 1
    assert core.stalled_links == (2, 3)


@pytest.mark.parametrize("link", [slow_disk, busy_link])
def test_the_time_for_which_a_follower_was_down_does_not_count_once_it_is_back(link):
    core = with_pending_entry()
    core.step(Unreachable(2))
    assert timeouts_in_office(core, {3: slow_disk}) == FOREVER
    answer_heartbeat(core, 2)
    assert timeouts_in_office(core, {2: link}) == FOREVER


def test_a_leader_waits_longer_if_the_others_could_elect_nobody():
    core = with_pending_entry()
    timeouts = timeouts_in_office(core, {2: pings_only})
    assert LAST_RESORT_ELECTION_TIMEOUTS <= timeouts <= LAST_RESORT_ELECTION_TIMEOUTS + 1
    assert core.stalled_links == (2, 3)


def test_a_leader_that_is_cut_off_blames_no_link():
    core = with_pending_entry()
    assert timeouts_in_office(core, {}) <= 2
    assert not core.stalled_links


def test_only_further_bytes_of_a_snapshot_end_a_stall():
    stall = Stall(ELECTION_TICKS)
    stall.stored_snapshot(7, 100)
    for offset, ticks in (100, 50), (0, 100), (101, 0):
        stall.lost()
        stall.ticks += 50
        stall.delivered()
        stall.stored_snapshot(7, offset)
        assert stall.ticks == ticks


def test_a_snapshot_that_advances_across_losses_keeps_the_leader():
    def link(core, peer, ticks):
        if ticks % 25 == 24:
            core.step(Unreachable(peer))
            core.step(Receive(InstallSnapshotResponse(0, peer, 1, core.term, 1, ticks, False, core.leader.round)))

    assert timeouts_in_office(with_pending_entry(), {2: link, 3: pings_only}) == FOREVER


def stands(core):
    for _ in range(3 * ELECTION_TICKS):
        core.step(Tick(0))
    return core.role != "follower"


def test_a_leader_that_gave_way_stands_only_after_large_messages_have_reached_a_quorum():
    core = with_pending_entry(nodes=5)
    timeouts_in_office(core, dict.fromkeys((2, 3, 4, 5), pings_only))
    heard(core, append(core.term + 1, (core.log.last_index, core.term)))
    heard(core, TimeoutNow(0, 2, 1, core.term))
    assert core.role == "follower"

    for contact in Contact(3, 0, 0), Contact(2, 0, 0, is_large=True), Contact(2, 0, 0, is_large=True):
        core.step(contact)
        assert not stands(core)
    assert core.stalled_links == (3, 4, 5)

    core.step(Contact(5, 0, 0, is_large=True))
    assert stands(core)


@pytest.mark.parametrize("has_later_commit", [False, True])
def test_a_leader_that_gave_way_stands_if_only_it_has_what_a_later_leader_committed(has_later_commit):
    core = with_pending_entry()
    timeouts_in_office(core, {2: pings_only, 3: pings_only})
    later = append(2, (1, 1), (2,))
    heard(core, replace(later, leader_commit=2 if has_later_commit else 1))
    assert not stands(core)

    heard(core, ask(3, (1, 1), source=3, pre_vote=True))
    assert stands(core) == has_later_commit


@pytest.mark.parametrize(
    ("owner", "name", "wrong", "link", "breach"),
    [
        (Leader, "stalled_voters", lambda *_: (), pings_only, "reached no quorum"),
        (Stall, "lost", lambda _: None, reopened, "reached no quorum"),
        (Stall, "delivered", lambda _: None, slow_disk, "no quorum is overdue"),
        (Stall, "delivered", lambda _: None, slow_link, "no quorum is overdue"),
    ],
)
def test_the_specification_rejects_a_leader_that_stays_or_goes_wrongly(owner, name, wrong, link, breach, monkeypatch):
    monkeypatch.setattr(owner, name, wrong)
    with pytest.raises(Violation, match=breach):
        timeouts_in_office(with_pending_entry(), {2: link, 3: link})


def test_the_specification_rejects_a_stalled_leader_that_stands_again(monkeypatch):
    core = with_pending_entry()
    timeouts_in_office(core, {2: pings_only, 3: pings_only})
    monkeypatch.setattr(ContractCore, "_can_lead", True)
    with pytest.raises(Violation, match="stands for election"):
        stands(core)
