"""The workload ``lineages``: the nodes of a cluster with a random history meet nodes that only look like members.

Only the verification of peers runs, on simulated disks. The simulation knows which directories belong together, and
expects what "Two clusters with one name" in docs/recovery.md promises: members always admit each other, however far
they lag; others are never admitted or recorded; and only the side that is in the wrong stops serving.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import permutations

import trio

from harness.simulation.cluster.environment import SimulatedThreads
from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.disk import SimulatedDisk
from harness.simulation.workloads.connections.endpoint import CLUSTER, RUN_ID
from harness.simulation.workloads.connections.testbed import Bed, Program, Suite, host_of
from impl.node.alarms import Alarms
from impl.node.foreign_peers import FOREIGN_PEER, GONE_AFTER_S, ForeignPeers
from impl.node.lineage import lineage_of
from impl.node.peer_verification import PeerVerifier
from impl.raft import Core, Settings
from impl.raft.messages import Base, Configuration, HardState, Member
from impl.runtime import log_events
from impl.storage.identity import Identity
from impl.storage.peer_pins import Pins
from impl.transport.framing import WIRE_VERSION, Hello
from impl.transport.tcp import NotAdmitted

FOREIGN = "peer of another bootstrap or restore refused"
REPLACED = "replaced incarnation refused"

COVERAGE = (FOREIGN, REPLACED)

LOG_ENTRIES = 100


def _base(members: Iterable[Member], changed_at: int = 0, entries: int = LOG_ENTRIES) -> Base:
    ordered = tuple(sorted(members, key=lambda member: member.node_id))
    return Base(entries, 1, Configuration(ordered, tuple(member.node_id for member in ordered)), changed_at)


class Directory:
    """A data directory, and the part of a node that verifies peers on it."""

    def __init__(self, bed: Bed, member: Member, base: Base) -> None:
        self.bed = bed
        self.member = member
        self.id = f"{bed.random.getrandbits(32):08x}"
        self.name = f"directory {self.id} of id {member.node_id}"
        self.announces_lineage = True
        self.recorded: set[str] = set()
        """The peers that the application has been told of."""
        self._announced: set[str] = set()
        self.disk = SimulatedDisk()
        self.disk.make_directory(DATA_DIR)
        self.disk.sync_directory(DATA_DIR.parent)
        self.learn(base)
        self._start()

    def learn(self, base: Base) -> None:
        self.base = base
        settings = Settings(self.member.node_id, incarnation=self.member.incarnation)
        self._core = Core(settings, HardState(1, 0), [], base.index, base, base if base.index else None)

    def _start(self) -> None:
        self.program = Program(self.bed, host_of(self.member.node_id))
        self.alarms = Alarms(self.member.node_id)
        self.refusals: Counter[int] = Counter()
        threads = SimulatedThreads(self.program, lambda: 0.001)
        pins = Pins(self.disk, DATA_DIR)
        foreign = ForeignPeers(self.introduce, pins, self.alarms, threads)
        identity = Identity(CLUSTER, self.member.node_id, incarnation=self.member.incarnation)
        self.verifier = PeerVerifier(identity, self.id, pins, threads, self._record, self._announce, foreign)
        self.program.start(foreign.expire_contacts)

    async def _record(self, hello: Hello) -> None:
        self.recorded.add(hello.directory_id)

    async def _announce(self, hello: Hello) -> None:
        self._announced.add(hello.directory_id)

    def lose_power(self) -> None:
        known = self.verifier.known()
        self.program.kill()
        self.disk = self.disk.crash(self.bed.random)
        self._start()
        self.bed.expect("peer-pins", f"the peers of {self.name} after a power loss", self.verifier.known(), known)

    def introduce(self, peer: int) -> Hello:
        listed = self.base.configuration.member(peer)
        return Hello(
            version=WIRE_VERSION,
            cluster=CLUSTER,
            source=self.member.node_id,
            target=peer,
            run_id=RUN_ID,
            incarnation=self.member.incarnation,
            directory_id=self.id,
            pins=self.verifier.known(),
            configuration_index=self.base.configuration_index,
            expects=listed.incarnation if listed else 0,
            lineage=lineage_of(self._core, self.verifier.known()) if self.announces_lineage else None,
        )

    async def admits(self, other: Directory) -> bool:
        hello = other.introduce(self.member.node_id)
        try:
            with self.program.entered():
                await self.verifier.admit(hello, self.base.configuration_index, self.base.configuration)
        except NotAdmitted:
            return False
        return True

    async def must_admit(self, other: Directory) -> None:
        bed = self.bed
        bed.require(await self.admits(other), "peer-refusal", f"{self.name} refuses {other.name} of its own cluster")
        unknown = [pin for pin in other.verifier.known() if pin not in self.verifier.known()]
        unknown = [pin for pin in unknown if pin.node_id != self.member.node_id]
        bed.expect("peer-pins", f"the directories that {self.name} has not learned from a member", unknown, [])
        bed.require(
            other.id in self.recorded & self._announced,
            "peer-pins",
            f"the application on {self.name} is not told of a member",
        )

    async def must_refuse(self, other: Directory, *, is_reported: bool = True) -> None:
        """Check that a peer is refused, leaves no trace, and is counted each time but logged once."""
        bed = self.bed
        before = (self.verifier.known(), self.verifier.reported)
        self.program.take_lines()
        for _ in range(2):
            bed.require(not await self.admits(other), "mixed-clusters", f"{self.name} admits {other.name}")
            if is_reported:
                self.refusals[other.member.node_id] += 1

        after = (self.verifier.known(), self.verifier.reported)
        bed.expect("mixed-clusters", f"what {self.name} knows after a refusal", after, before)
        bed.expect("peer-statistics", f"the refusals of {self.name}", self.verifier.statistics().refused, self.refusals)
        lines = [line for line in self.program.take_lines() if line["event"].startswith(f"{log_events.PEER_REFUSED}:")]
        bed.expect("peer-log", f"the refusals that {self.name} logs", len(lines), int(is_reported))
        pinned = [pin.directory_id for pin in self.verifier.known() if pin[:2] == other.verifier.known()[-1][:2]]
        for line in lines:
            bed.require("stop" in line["do"].lower(), "peer-log", f"a refusal comes with the advice {line['do']!r}")
            if pinned and other.id not in pinned:
                bed.expect("peer-log", "the directory that a refusal names", [line.get("known_directory_id")], pinned)

    def expect_serving(self, *, is_serving: bool) -> None:
        signs = [self.alarms.blocking is None, not self.verifier.statistics().superseded]
        self.bed.expect("superseded", f"whether {self.name} serves, by its alarms and status", signs, [is_serving] * 2)


async def _acquaint(bed: Bed, directories: list[Directory]) -> None:
    pairs = list(permutations(directories, 2))
    for one, other in bed.random.sample(pairs, len(pairs)):
        await one.must_admit(other)


async def _bootstrap(bed: Bed, base: Base, node_ids: Iterable[int]) -> list[Directory]:
    directories = [Directory(bed, member, base) for member in base.configuration.members if member.node_id in node_ids]
    await _acquaint(bed, directories)
    return directories


class Cluster:
    """The current members of the real cluster. The first always has the latest configuration."""

    def __init__(self, bed: Bed, members: list[Directory]) -> None:
        self.bed = bed
        self.members = members
        self.initial = members[0].base

    async def add(self, node_id: int) -> Directory:
        """Add a member, in place of any with its id. The second member does not learn of the change."""
        leader, lagging, *others = [one for one in self.members if one.member.node_id != node_id]
        joiner = Directory(self.bed, Member(node_id, 2 + self.bed.random.getrandbits(30)), Base())
        self.bed.note(f"{joiner.name} joins")
        self.members = [leader, lagging, *others, joiner]
        base = _base([one.member for one in self.members], leader.base.configuration_index + 10)
        leader.learn(base)

        await joiner.must_admit(leader)
        await leader.must_admit(joiner)
        for one in (joiner, *others):
            one.learn(base)
        self.bed.random.choice(self.members).lose_power()
        await _acquaint(self.bed, self.members)
        return joiner

    def peers_of(self, stray: Directory) -> list[Directory]:
        peers = [one for one in self.members if one.member.node_id != stray.member.node_id]
        return self.bed.random.sample(peers, len(peers))

    async def clash(self, member: Directory, stray: Directory) -> None:
        self.bed.note(f"{member.name} meets the foreign {stray.name}")
        self.bed.cover(FOREIGN)
        for one, other in self.bed.random.sample([(member, stray), (stray, member)], 2):
            await one.must_refuse(other)
        await trio.sleep(self.bed.around(GONE_AFTER_S, is_longer=False))
        is_alarmed = FOREIGN_PEER in member.alarms and FOREIGN_PEER in stray.alarms
        self.bed.require(is_alarmed, "mixed-clusters", "a node that has just met a foreign peer has no alarm")

    async def check_unharmed(self) -> None:
        await trio.sleep(GONE_AFTER_S)
        await _acquaint(self.bed, self.members)
        for one in self.members:
            self.bed.expect("superseded", f"the alarms of the real {one.name}", one.alarms.details(), {})


async def _set_up(bed: Bed, *, additions: int) -> Cluster:
    cluster = Cluster(bed, await _bootstrap(bed, _base(map(Member, (1, 2, 3))), (1, 2, 3)))
    for node_id in range(4, 4 + additions):
        await cluster.add(node_id)
    return cluster


async def _format_again(cluster: Cluster, *, is_replaced: bool) -> None:
    if is_replaced:
        await cluster.add(3)
    stray = Directory(cluster.bed, Member(3), cluster.initial)
    for member in cluster.peers_of(stray)[:2]:
        await cluster.clash(member, stray)
        stray.expect_serving(is_serving=False)


async def _form_empty_cluster(cluster: Cluster, node_ids: tuple[int, ...] = (3,)) -> None:
    """It stops for good once a majority of the real cluster has connected, if that outnumbers its own voters."""
    cluster.members[1].learn(cluster.members[0].base)
    stray, *_ = await _bootstrap(cluster.bed, _base(map(Member, node_ids)), node_ids)
    is_serving = True
    for witnesses, member in enumerate(cluster.peers_of(stray), 1):
        await cluster.clash(member, stray)
        is_serving = 2 * witnesses <= len(cluster.members) or witnesses <= len(node_ids)
        stray.expect_serving(is_serving=is_serving)
    stray.lose_power()
    stray.expect_serving(is_serving=is_serving)


async def _format_majority(cluster: Cluster, *, entries: int) -> None:
    """The formatted nodes stop when a survivor returns, unless their log is longer."""
    for stray in await _bootstrap(cluster.bed, _base(cluster.initial.configuration.members, 0, entries), (2, 3)):
        await cluster.clash(cluster.members[0], stray)
        stray.expect_serving(is_serving=entries > LOG_ENTRIES)


async def _format_without_joining(cluster: Cluster) -> None:
    stray = Directory(cluster.bed, Member(9), _base(map(Member, (1, 2, 3, 9))))
    for member in cluster.members[:2]:
        await cluster.clash(member, stray)
        stray.expect_serving(is_serving=True)


async def _restore_beside(cluster: Cluster, *, changed_at: int) -> None:
    """A backup is restored under the same name while the cluster runs. Each side serves its own data."""
    base = _base([Member(node_id, 77) for node_id in (1, 2, 3)], changed_at)
    for stray in await _bootstrap(cluster.bed, base, (2, 3)):
        await cluster.clash(cluster.members[0], stray)
        stray.expect_serving(is_serving=True)


async def _outlive_replacement(cluster: Cluster) -> None:
    """A replaced node is refused even by a member that has only met its successor, and it learns why."""
    old = cluster.members[-1]
    successor = await cluster.add(old.member.node_id)
    for member in cluster.peers_of(old):
        await member.must_refuse(old)
    cluster.bed.cover(REPLACED)

    for member in cluster.members[:2]:
        await old.must_admit(member)
    expected = (successor.base.configuration_index, successor.member.incarnation)
    cluster.bed.expect("peer-removal", "what a replaced node knows of its place", old.verifier.reported, expected)

    await old.must_refuse(await cluster.add(8))  # of which it cannot tell whether it is of its cluster


async def _outlive_removal(cluster: Cluster) -> None:
    """A removed initial member is not foreign, and learns of its removal."""
    removed = cluster.members.pop(1)
    base = _base([one.member for one in cluster.members], 50)
    for member in cluster.members:
        member.learn(base)
    await cluster.members[0].must_admit(removed)
    await removed.must_admit(cluster.members[0])
    cluster.bed.expect("peer-removal", "what a removed node knows of its place", removed.verifier.reported, (50, 0))

    newcomer = await cluster.add(8)
    is_admitted = await newcomer.admits(removed) and await removed.admits(newcomer)
    cluster.bed.require(is_admitted, "peer-refusal", "a removed member and a later one take each other for foreign")


async def _start_late(cluster: Cluster, *, is_replaced: bool) -> None:
    """An initial member starts after the others have changed the membership. So does one with other ``peers``."""
    bed = cluster.bed
    cluster.members = await _bootstrap(bed, cluster.initial, (1, 2))
    await cluster.clash(cluster.members[1], Directory(bed, Member(3), _base(map(Member, (2, 3, 4)))))

    late = Directory(bed, Member(3), cluster.initial)
    leader = cluster.members[0]
    leader.learn(_base([Member(1), Member(2), Member(3, 55 if is_replaced else 1)], 10))
    if is_replaced:
        await cluster.clash(leader, late)
        late.expect_serving(is_serving=False)
    else:
        await late.must_admit(leader)
        cluster.members.append(late)


async def _add_member_of_another_cluster(cluster: Cluster) -> None:
    """Listing a node does not take it from its own cluster, even if it has met only one member there."""
    bed = cluster.bed
    base = _base([Member(node_id, 77) for node_id in range(5, 10)], 10)
    stray, _ = await _bootstrap(bed, base, (8, 9))
    leader = cluster.members[0]
    leader.learn(_base([*leader.base.configuration.members, stray.member], 50))
    await cluster.clash(leader, stray)


async def _repair_log(cluster: Cluster) -> None:
    """A repaired log begins with the members in ``peers``, which need not be the initial ones."""
    await cluster.add(8)
    repaired = cluster.members[2]
    base = repaired.base
    repaired.learn(_base(map(Member, (2, 3))))
    await repaired.must_admit(cluster.members[0])
    await cluster.members[0].must_admit(repaired)
    repaired.learn(base)


async def _meet_old_cluster_first(cluster: Cluster) -> None:
    """A new cluster's node stops for a witness, until it has met the member whose id that witness claims."""
    first, second = (Directory(cluster.bed, Member(node_id), cluster.initial) for node_id in (1, 2))
    await cluster.clash(cluster.members[0], second)
    second.expect_serving(is_serving=False)
    await second.must_admit(first)
    second.expect_serving(is_serving=True)


async def _wait_to_join(cluster: Cluster) -> None:
    """A node that nobody has added, or that has no directory yet, is refused without alarm."""
    waiting = Directory(cluster.bed, Member(9, 55), Base())
    for member in (waiting.member, Member(3, incarnation=0)):
        waiting.member = member
        await cluster.members[0].must_refuse(waiting, is_reported=False)
        cluster.bed.expect("mixed-clusters", "the alarms for a waiting node", cluster.members[0].alarms.details(), {})


async def _run_earlier_release(cluster: Cluster) -> None:
    """Members that announce no lineage are admitted, and still expose a node that was formatted again."""
    earlier = cluster.bed.random.choice(cluster.members[:2])
    earlier.announces_lineage = False
    for member in cluster.peers_of(earlier):
        await member.must_admit(earlier)
    for stray in await _bootstrap(cluster.bed, cluster.initial, {1, 2, 3} - {earlier.member.node_id}):
        await stray.must_refuse(earlier)
        stray.expect_serving(is_serving=False)
    earlier.announces_lineage = True


async def _race_at_bootstrap(cluster: Cluster) -> None:
    """Two directories claim one id in a new cluster, whose first node has had no space to record either."""
    bed = cluster.bed
    first, last, *rivals = (Directory(bed, Member(node_id), cluster.initial) for node_id in (1, 3, 2, 2))
    first.disk.capacity_bytes = 0
    await first.must_refuse(rivals[0], is_reported=False)
    first.disk.capacity_bytes = None

    async with trio.open_nursery() as nursery:
        for rival in rivals:
            nursery.start_soon(first.admits, rival)
    bed.expect("mixed-clusters", "the number of directories admitted for one id", len(first.recorded), 1)

    # Each rival now has a majority, so those must stay apart.
    first.lose_power()
    await last.must_admit(next(rival for rival in rivals if rival.id not in first.recorded))
    await cluster.clash(first, last)


_STEPS: tuple[Callable[[Cluster], Awaitable[None]], ...] = (
    *(partial(_format_again, is_replaced=is_replaced) for is_replaced in (False, True)),
    *(partial(_format_majority, entries=entries) for entries in (LOG_ENTRIES, LOG_ENTRIES + 1)),
    *(partial(_restore_beside, changed_at=changed_at) for changed_at in (0, 90)),
    *(partial(_form_empty_cluster, node_ids=node_ids) for node_ids in ((3,), (3, 9))),
    *(partial(_start_late, is_replaced=is_replaced) for is_replaced in (False, True)),
    _outlive_removal,
    _add_member_of_another_cluster,
    _repair_log,
    _meet_old_cluster_first,
    _format_without_joining,
    _outlive_replacement,
    _wait_to_join,
    _run_earlier_release,
    _race_at_bootstrap,
)

SUITES = tuple(Suite(partial(_set_up, additions=additions), _STEPS, Cluster.check_unharmed, 1) for additions in (0, 1))
