"""Images of all members at one instant: the protocol between threads, and then between real tracers."""

import os
import select
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from random import Random
from threading import Barrier

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.cluster.tracer import cuts
from telegraft.harness.cluster.tracer.cuts import ATTEMPTS, Cuts, connect_tracers
from telegraft.harness.cluster.tracer.messages import Place, Restore
from telegraft.harness.cluster.tracer.tests.traced_programs import PATIENCE_S, proceed
from telegraft.harness.crash_images.cluster_disks import ClusterDisks

STATES = ("kill", "ext4", "ext4-later", "posix")


class Tracer:
    """What it reads is the number of the attempt."""

    changes = 0  # its files change between the reads of this many attempts
    unreadable = 0  # or during the first read
    error = None
    delay_s = 0

    def __init__(self, peers, resources):
        self.cuts = Cuts(peers, self.read, self.is_current, lambda *cut: self.kept.append(cut))
        resources.callback(os.close, self.cuts.inbox)
        resources.callback(os.close, self.cuts._turn)
        self.kept = []
        self.first_reads_ns = []  # when each ended
        self.second_reads_ns = []  # when each began

    def read(self, attempt):
        if self.error:
            raise self.error
        time.sleep(self.delay_s)
        self.first_reads_ns.append(time.monotonic_ns())
        return None if attempt < self.unreadable else attempt

    def is_current(self, attempt):
        self.second_reads_ns.append(time.monotonic_ns())
        return attempt >= self.changes

    def follow(self, count=1):
        for _ in range(count):
            assert select.select([self.cuts.inbox], [], [], PATIENCE_S)[0]
            self.cuts.follow()


@pytest.fixture
def tracers(monkeypatch):
    monkeypatch.setattr(cuts, "BETWEEN_READS_S", 0)
    with ExitStack() as resources:
        yield [Tracer(peers, resources) for peers in connect_tracers(3, resources)]


def cut_of(tracers):
    """Let the first tracer lead one cut, and return that."""
    leader, *followers = tracers
    with ThreadPoolExecutor() as threads:
        following = [threads.submit(follower.follow) for follower in followers]
        cut = leader.cuts.lead()
    for future in following:
        future.result()
    return cut


@pytest.mark.parametrize("seed", range(12))
def test_a_cut_of_many_members_is_at_the_first_attempt_in_which_all_are_steady(seed, monkeypatch):
    monkeypatch.setattr(cuts, "BETWEEN_READS_S", 0)
    random = Random(seed)
    with ExitStack() as resources:
        tracers = [Tracer(peers, resources) for peers in connect_tracers(random.choice((5, 7)), resources)]
        for tracer in random.sample(tracers, 2):
            setattr(tracer, random.choice(("changes", "unreadable")), random.randint(1, ATTEMPTS))
        random.shuffle(tracers)
        cut = cut_of(tracers)

    steady = max(max(tracer.changes, tracer.unreadable) for tracer in tracers)
    assert (cut and cut[0]) == (steady if steady < ATTEMPTS else None)
    assert all(follower.kept == ([cut] if cut else []) for follower in tracers[1:])


@pytest.mark.parametrize("member", range(3))
@pytest.mark.parametrize("trouble", ["changes", "unreadable"])
def test_all_members_read_again_if_the_files_of_one_have_changed(tracers, member, trouble):
    setattr(tracers[member], trouble, 2)
    attempt, at_ns = cut_of(tracers)
    assert attempt == 2
    assert [tracer.kept for tracer in tracers] == [[], [(2, at_ns)], [(2, at_ns)]]


@pytest.mark.parametrize("member", range(3))
def test_nobody_keeps_a_cut_while_the_files_of_one_member_keep_changing(tracers, member):
    tracers[member].changes = ATTEMPTS
    assert cut_of(tracers) is None
    assert not any(tracer.kept for tracer in tracers)

    tracers[member].changes = 0
    assert cut_of(tracers[::-1])


@pytest.mark.parametrize("slow", range(3))
def test_time_of_a_cut_lies_between_all_first_reads_and_all_second_ones(tracers, slow):
    tracers[slow].delay_s = 0.02
    _, at_ns = cut_of(tracers)
    for tracer in tracers:
        assert tracer.first_reads_ns[-1] <= at_ns <= tracer.second_reads_ns[-1]


def test_tracers_that_lead_at_once_take_turns(tracers):
    each = 20
    barrier = Barrier(len(tracers))

    def work(tracer):
        barrier.wait()
        led = [tracer.cuts.lead()[1] for _ in range(each)]
        tracer.follow(each * (len(tracers) - 1) - len(tracer.kept))
        return led

    with ThreadPoolExecutor(len(tracers)) as threads:
        led = list(threads.map(work, tracers))
    times_ns = sorted(at_ns for own in led for at_ns in own)
    for tracer, own in zip(tracers, led, strict=True):
        assert sorted([*own, *(at_ns for _, at_ns in tracer.kept)]) == times_ns
        cut_by_cut = zip(tracer.first_reads_ns, times_ns, tracer.second_reads_ns, strict=True)
        events_ns = [at_ns for cut in cut_by_cut for at_ns in cut]
        assert events_ns == sorted(events_ns)


def test_error_of_a_follower_is_raised_there_and_gives_no_cut(tracers):
    leader, healthy, failing = tracers
    failing.error = OSError("cannot read")

    def fail_at_each_attempt():
        for _ in range(ATTEMPTS):
            with pytest.raises(OSError, match="cannot read"):
                failing.follow()
        failing.follow()

    with ThreadPoolExecutor() as threads:
        futures = [threads.submit(healthy.follow), threads.submit(fail_at_each_attempt)]
        assert leader.cuts.lead() is None
    assert [future.result() for future in futures] == [None, None]
    assert healthy.kept == failing.kept == []


def test_error_of_the_leader_releases_the_followers_and_the_turn(tracers):
    tracers[0].error = OSError("cannot read")
    with pytest.raises(OSError, match="cannot read"):
        cut_of(tracers)
    assert not any(tracer.kept for tracer in tracers)
    for tracer in tracers[1:]:
        assert not select.select([tracer.cuts.inbox], [], [], 0)[0]
    assert tracers[1].cuts._take_turn()


def test_silent_peer_is_an_error(tracers, monkeypatch):
    monkeypatch.setattr(cuts, "SILENCE_S", 0.01)
    with pytest.raises(OSError, match="does not respond"):
        tracers[0].cuts.lead()


def test_tracer_that_has_left_needs_no_peer(tracers):
    tracers[0].cuts.leave()
    assert tracers[0].cuts.lead()


# --- real tracers ---


@pytest.fixture
def make_members(make_machine):
    with ExitStack() as resources:

        def make(size):
            settings = {"crash_states": STATES, "keeps_startup_names": True}
            return [make_machine(str(one.own), peers=one, **settings) for one in connect_tracers(size, resources)]

        yield make


def start(member, set_up, workload, programs):
    program = programs.enter_context(member.running(f"{set_up}\nsay('set up')\ninput()\n{workload}"))
    assert program.stdout.readline() == b"set up\n"
    return program


def finish(*programs):
    for program in programs:
        proceed(program)
    for program in programs:
        assert program.stdout.readline() == b"ready\n"


def cuts_of(members):
    """Return the disk of the killed members, and its cuts."""
    for member in members:
        member.disk.end()
    disks = ClusterDisks({number: member.disk for number, member in enumerate(members, 1)})
    return disks, disks.list_takes().takes


def files_at(members, disks, cut, state="kill"):
    copy = Path(tempfile.mkdtemp(dir=members[0].home.parent)) / "image"
    disks.restore(Restore(cut.images[state], copy=copy))
    return [{file.name: file.read_bytes() for file in folder.iterdir()} for folder in sorted(copy.iterdir())]


COUNTERS = "counter, passed = (put(name, b'000') for name in ('counter', 'passed'))"

RING = """
before = os.open({before!r}, os.O_RDONLY)
for value in range({first}, 8 * {size}, {size}):
    while int(os.pread(before, 3, 0)) != value - 1: time.sleep(0.0005)
    os.pwrite(counter, b'%03d' % value, 0); os.fsync(counter)
    os.pwrite(passed, b'%03d' % value, 0)
"""

MAPPED_RING = """
import threading
before = os.open({before!r}, os.O_RDONLY)
counter, passed = (mmap.mmap(file, 0) for file in (counter, passed))
def count():
    for value in range({first}, 700, {size}):
        while os.pread(before, 3, 0) != b'%03d' % (value - 1): time.sleep(0.0005)
        counter[:] = passed[:] = b'%03d' % value
ring = threading.Thread(target=count); ring.start()
while ring.is_alive(): os.close(put('step-' + 'abcdefg'[os.urandom(1)[0] % 7], b'')); time.sleep(0.02)
"""


@sampled("calls")
@pytest.mark.long
@pytest.mark.parametrize(
    ("size", "ring", "states"),
    [
        pytest.param(3, RING, STATES, id="calls"),
        pytest.param(2, RING, STATES, id="two"),
        pytest.param(3, MAPPED_RING, ["kill"], id="mappings"),
    ],
)
def test_cut_never_shows_a_count_without_the_one_that_has_caused_it(make_members, size, ring, states):
    members = make_members(size)
    with ExitStack() as programs:
        workloads = [
            ring.format(before=str(members[n - 1].home / "passed"), first=n + 1, size=size) for n in range(size)
        ]
        started = [start(member, COUNTERS, work, programs) for member, work in zip(members, workloads, strict=True)]
        for member in members:
            member.disk.begin_workload()
        finish(*started)
    disks, takes = cuts_of(members)
    assert {cut.node for cut in takes} == set(range(1, size + 1))

    for state in states:
        seen = set()
        for cut in takes:
            counts = [int(files["counter"]) for files in files_at(members, disks, cut, state)]
            assert all(cause >= effect - 1 for cause, effect in pairwise([counts[-1], *counts])), (state, counts)
            seen.add(max(counts))
        assert len(seen) > 3


@pytest.mark.long
def test_member_that_is_down_takes_part_and_its_first_visit_after_each_restart_is_taken(make_members):
    members = restarted, other = make_members(2)
    open_log = "log = os.open('log', os.O_CREAT | os.O_WRONLY | os.O_APPEND)"
    appends = "for _ in range(10): os.write(log, b'x'); os.fsync(log)"

    with ExitStack() as until_end:
        peer = start(other, open_log, appends, until_end)
        other.disk.begin_workload()
        for restarts in range(3):
            with ExitStack() as until_kill:
                program = start(restarted, open_log, appends, until_kill)
                if not restarts:
                    restarted.disk.begin_workload()
                finish(program)
            restarted.disk.end()
        finish(peer)
    disks, takes = cuts_of(members)

    def lengths(cut):
        return [len(files["log"]) for files in files_at(members, disks, cut)]

    after_restarts = [cut for cut in takes if cut.follows_start and cut.place == Place("fsync log")]
    assert [(cut.node, cut.is_down, lengths(cut)) for cut in after_restarts] == [
        (1, False, [11, 0]),
        (1, False, [21, 0]),
    ]
    during_outage = [cut for cut in takes if cut.node == 2]
    assert {(cut.peers[0].is_down, lengths(cut)[0]) for cut in during_outage} == {(True, 30)}
    assert not any(cut.peers[0].is_down for cut in after_restarts)
