"""The window that adapts to a link, and the contacts that stand in for messages on a busy one."""

from collections import deque

import pytest

from telegraft.impl.raft.core import CONTACT_ELECTION_TIMEOUTS
from telegraft.impl.raft.events import Contact, Read, Tick
from telegraft.impl.raft.tests.single_member import append, committed, heard, leader, started
from telegraft.impl.raft.window import INITIAL_WINDOW_BYTES, MESSAGES_PER_WINDOW, MIN_WINDOW_BYTES, Window

ELECTION_TICKS = 30
MAX_BYTES = 8 << 20
TICKS = 1000


class BusyLink:
    """A sender that always has data. A tick is 10 ms."""

    def __init__(self):
        self.window = Window(MESSAGES_PER_WINDOW, MAX_BYTES, ELECTION_TICKS)
        self._now = self._free_at = self._sent_bytes = 0
        self._acknowledgments = deque()

    def run(self, round_trip_ticks, bytes_per_tick, repair_ticks=0):
        """Return the share of the bandwidth that is used, and the longest queue in ticks."""
        before = self._sent_bytes
        longest = 0
        for _ in range(TICKS):
            self._now += 1
            self.window.tick(1)
            while self._acknowledgments and self._acknowledgments[0][0] <= self._now:
                self.window.acknowledge(self._acknowledgments.popleft()[1])
            while self.window.has_room:
                size_bytes = self.window.message_bytes
                self._sent_bytes += size_bytes
                self.window.add(self._sent_bytes, size_bytes)
                self._free_at = max(self._free_at, self._now) + size_bytes / bytes_per_tick
                is_lost = self._sent_bytes > MIN_WINDOW_BYTES  # a packet of every message but the first small ones
                arrival = self._free_at + round_trip_ticks + is_lost * repair_ticks
                self._acknowledgments.append((arrival, self._sent_bytes))
            assert self.window.size_bytes <= MAX_BYTES
            longest = max(longest, self._free_at - self._now)
        return (self._sent_bytes - before) / bytes_per_tick / TICKS, longest


@pytest.mark.parametrize("round_trip_ticks", [0, 3, 20])
@pytest.mark.parametrize("mbit_per_s", [2, 5, 20, 100])
@pytest.mark.parametrize("was_near", [False, True])
def test_a_window_fills_the_link_with_a_short_queue(round_trip_ticks, mbit_per_s, was_near):
    bytes_per_tick = mbit_per_s * 1250
    link = BusyLink()
    if was_near:
        link.run(0, bytes_per_tick)
    link.run(round_trip_ticks, bytes_per_tick)

    share, queue_ticks = link.run(round_trip_ticks, bytes_per_tick)
    assert share > 0.85
    assert queue_ticks < ELECTION_TICKS + 2 * MIN_WINDOW_BYTES / bytes_per_tick


def test_the_queue_leaves_room_in_a_buffer_of_one_long_round_trip():
    link = BusyLink()
    link.run(15, 20 * 1250)
    _, queue_ticks = link.run(15, 20 * 1250)
    assert queue_ticks < 10


@pytest.mark.parametrize(("loss_ticks", "is_filled"), [(0, False), (30, True)])
def test_a_window_fills_a_lossy_link_if_it_knows_the_delay_of_retransmissions(loss_ticks, is_filled):
    link = BusyLink()
    link.window.loss_ticks = loss_ticks
    share, _ = link.run(10, 20 * 1250, repair_ticks=20)
    assert (share > 0.8) == is_filled


@pytest.mark.parametrize(("delay_ticks", "added_kib"), [(10, 32), (13, 16), (19, 0)])
def test_an_acknowledgment_moves_the_limit_as_in_the_example_of_the_module(delay_ticks, added_kib):
    window = Window(1000, MAX_BYTES, ELECTION_TICKS)
    window.add(0, 1)
    window.tick(10)
    window.acknowledge(0)

    for end in range(1, 9):
        window.add(end, 32 * 1024)
    window.tick(delay_ticks)
    window.acknowledge(1)

    while window.has_room:
        window.add(9, 1024)
    assert window.size_bytes == INITIAL_WINDOW_BYTES + added_kib * 1024


def test_a_leader_passes_the_delay_of_retransmissions_to_its_window():
    core = in_office(leads=True)
    core.step(Contact(2, core.term, 1, loss_ticks=30))
    assert [progress.in_flight.loss_ticks for progress in core.progress.values()] == [30, 0]


def in_office(leads):
    """Return a leader, or a follower of node 2."""
    if leads:
        return committed(leader(started()), 2, 3)
    core = started(1)
    heard(core, append(1, (1, 1)))
    return core


def timeouts_with_a_leader(core, contact):
    for ticks in range(1000):
        if not core.leader_id:
            return ticks / core.settings.election_ticks
        assert not core.step(contact).reads
        core.step(Tick(0))
    raise AssertionError("contacts alone keep a leader for ever")


@pytest.mark.parametrize("leads", [False, True])
def test_contacts_keep_a_leader_for_a_while_and_confirm_no_read(leads):
    core = in_office(leads)
    core.step(Read((7,)))
    timeouts = timeouts_with_a_leader(core, Contact(2, core.term, core.leader_id, has_moved=True))
    assert CONTACT_ELECTION_TIMEOUTS < timeouts <= CONTACT_ELECTION_TIMEOUTS + 2


@pytest.mark.long
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.parametrize("wrong", [{"peer": 9}, {"term": 0}, {"term": 9}, {"leader_id": 0}, {"leader_id": 3}])
def test_only_a_contact_between_a_leader_and_its_follower_counts(leads, wrong):
    core = in_office(leads)
    contact = Contact(**{"peer": 2, "term": core.term, "leader_id": core.leader_id} | wrong)
    assert timeouts_with_a_leader(core, contact) <= 2
