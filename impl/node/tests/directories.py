"""The part of a node that verifies peers, on a simulated disk, and clusters of such nodes."""

from collections import Counter
from itertools import count, permutations
from pathlib import Path
from random import Random

import trio
from structlog.testing import capture_logs

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.node.alarms import FOREIGN_PEER, Alarms
from telegraft.impl.node.membership.foreign_peers import GONE_AFTER_S, ForeignPeers
from telegraft.impl.node.membership.lineage import lineage_of
from telegraft.impl.node.membership.peer_verification import PeerVerifier
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.messages import Base, Configuration, HardState, Member
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.formats import FORMAT
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.peer_pins import Pins
from telegraft.impl.transport.framing import WIRE_VERSION, Hello
from telegraft.impl.transport.tcp import NotAdmitted

DATA_DIR = Path("/data")
LOG_ENTRIES = 100


async def run_blocking(function, /, *arguments):
    await trio.lowlevel.cancel_shielded_checkpoint()
    return function(*arguments)


def empty_disk():
    disk = SimulatedDisk()
    disk.make_directory(DATA_DIR)
    disk.sync_directory(DATA_DIR.parent)
    return disk


def log_of(members, changed_at=0, entries=LOG_ENTRIES):
    """Return a compacted log whose voters are these members."""
    ordered = tuple(sorted(members, key=lambda member: member.node_id))
    return Base(entries, 1, Configuration(ordered, tuple(member.node_id for member in ordered)), changed_at)


INITIAL = log_of(map(Member, (1, 2, 3)))


class Directory:
    """A data directory and its verifier."""

    def __init__(self, nursery, directory_id, member, log):
        self.id = directory_id
        self.member = member
        self.log = log
        self.disk = empty_disk()
        self.recorded = set()  # the directories that the application has been told of
        self._announced = set()
        self._nursery = nursery
        self._start()

    def _start(self):
        self.alarms = Alarms(self.member.node_id)
        self._refusals = Counter()
        pins = Pins(self.disk, DATA_DIR)
        self._foreign = ForeignPeers(self._introduce, pins, self.alarms, run_blocking)
        identity = Identity("tea", self.member.node_id, incarnation=self.member.incarnation)
        self.verifier = PeerVerifier(identity, self.id, pins, run_blocking, self._record, self._announce, self._foreign)
        self._nursery.start_soon(self._foreign.expire_contacts)

    async def _record(self, hello):
        self.recorded.add(hello.directory_id)

    async def _announce(self, hello):
        self._announced.add(hello.directory_id)

    def _introduce(self, peer):
        log = self.log
        settings = Settings(self.member.node_id, incarnation=self.member.incarnation or 1)
        core = Core(settings, HardState(1, 0), [], log.index, log, log if log.index else None)
        listed = log.configuration.member(peer)
        return Hello(
            version=WIRE_VERSION,
            cluster="tea",
            source=self.member.node_id,
            target=peer,
            run_id="run",
            incarnation=self.member.incarnation,
            directory_id=self.id,
            pins=self.verifier.known(),
            configuration_index=log.configuration_index,
            expects=listed.incarnation if listed else 0,
            lineage=lineage_of(core, self.verifier.known()),
            format=FORMAT,
        )

    def lose_power(self):
        known = self.verifier.known()
        self.disk = self.disk.crash(Random(self.id))
        self._start()
        assert self.verifier.known() == known

    @property
    def is_serving(self):
        assert self.verifier.statistics().superseded == (self.alarms.blocking is not None)
        return self.alarms.blocking is None

    async def admits(self, other):
        hello = other._introduce(self.member.node_id)
        try:
            await self.verifier.admit(hello, self.log.configuration_index, self.log.configuration)
        except NotAdmitted:
            return False
        finally:
            self._foreign.check_invariants()
        return True

    async def must_admit(self, other):
        assert await self.admits(other)
        unknown = set(other.verifier.known()) - set(self.verifier.known())
        assert all(pin.node_id == self.member.node_id for pin in unknown)
        assert other.id in self.recorded & self._announced

    async def must_refuse(self, other, *, is_reported=True):
        """Check that a peer is refused, leaves no trace, and is counted each time but logged once."""
        before = (self.verifier.known(), self.verifier.reported)
        with capture_logs() as logged:
            for _ in range(2):
                assert not await self.admits(other)
        assert (self.verifier.known(), self.verifier.reported) == before

        if is_reported:
            self._refusals[other.member.node_id] += 2
        assert self.verifier.statistics().refused == self._refusals
        lines = [line for line in logged if line["event"].startswith(log_events.PEER_REFUSED) and line.get("do")]
        assert len(lines) == int(is_reported)
        for pin in self.verifier.known():
            if lines and pin.key == other.verifier.known()[-1].key and pin.directory_id != other.id:
                assert lines[0]["known_directory_id"] == pin.directory_id


async def acquaint(directories):
    for one, other in permutations(directories, 2):
        await one.must_admit(other)


async def must_clash(member, stray):
    """Check that two nodes refuse each other, and that both raise an alarm for a while."""
    await member.must_refuse(stray)
    await stray.must_refuse(member)
    await trio.sleep(0.9 * GONE_AFTER_S)
    assert FOREIGN_PEER in member.alarms
    assert FOREIGN_PEER in stray.alarms


class Cluster:
    """The current members of the real cluster. The first always has the latest configuration."""

    def __init__(self, nursery):
        self.members = []
        self._nursery = nursery
        self._numbers = count(100)

    def format(self, member, log=INITIAL):
        return Directory(self._nursery, f"{next(self._numbers):08x}", member, log)

    async def bootstrap(self, node_ids, log=INITIAL):
        directories = [self.format(log.configuration.member(node_id), log) for node_id in node_ids]
        await acquaint(directories)
        return directories

    def others(self, node_id):
        return [directory for directory in self.members if directory.member.node_id != node_id]

    async def add(self, node_id):
        """Add a member, in place of any with its id. The second member does not learn of the change."""
        changed_at = self.members[0].log.configuration_index + 10
        leader, lagging, *others = self.others(node_id)
        joiner = self.format(Member(node_id, next(self._numbers)), Base())
        self.members = [leader, lagging, *others, joiner]
        leader.log = log_of([directory.member for directory in self.members], changed_at)

        await acquaint([joiner, leader])
        for directory in (joiner, *others):
            directory.log = leader.log
        await acquaint(self.members)
        return joiner

    async def check_unharmed(self):
        await trio.sleep(GONE_AFTER_S)
        await acquaint(self.members[::-1])
        for directory in self.members:
            assert directory.alarms.details() == {}
