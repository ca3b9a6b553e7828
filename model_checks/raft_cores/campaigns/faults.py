"""Simulates a cluster of Raft cores under random faults, then heals it and checks that it makes progress.

A run is a pure function of its seed. The seed first draws the weight of each action: how often messages are dropped,
duplicated and reordered, how slow disks are, how often nodes crash and links are cut, and how fast clocks run. Weights
differ widely between seeds (swarm testing): a run without loss builds long logs, and a run full of elections finds what
long logs hide. The seed then draws a few hundred actions. Finally all faults are healed, and the cluster has a bounded
number of ticks to elect a leader, converge on one log and answer every request.

A failing run prints the command that replays its seed, with every action and the resulting states::

    .venv/bin/python -m telegraft.model_checks.raft_cores SEED --nodes 5 --kind faults

``--runs N`` runs N consecutive seeds and prints only counts of the events that they reached.
"""

import random
from collections.abc import Callable
from dataclasses import asdict, dataclass
from itertools import permutations
from typing import Any

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.messages import AppendEntries, ReadIndexResponse
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.world import World

STEPS = 700
"""Actions per run: enough for several elections, crashes and partitions."""

LEADER_ELECTION_TIMEOUTS = 12
"""Election timeouts after healing within which a leader must emerge: one for the followers to time out, and a few for
split votes and candidates with shorter logs. The worst of 8,000 runs took two, or three in two-node clusters."""

PROGRESS_ELECTION_TIMEOUTS = 2
"""Further election timeouts within which the logs must converge. Replication needs only heartbeats."""

SETTLE_ELECTION_TIMEOUTS = 12
"""Election timeouts that a partially connected cluster has to settle."""

STEADY_ELECTION_TIMEOUTS = 6
"""Further election timeouts during which the same leader must serve in the same term."""


@dataclass(frozen=True, slots=True)
class ActionWeights:
    """How often one run chooses each action, as relative weights. Reordering the fields changes every seed's run."""

    tick: float
    deliver: float
    stream: float  # deliver everything in flight on one link, in order
    reorder: float  # deliver a message from the middle of a link
    duplicate: float
    drop: float
    repeat: float  # redeliver an old message
    advance_clock: float  # advance one member's clock by an election timeout
    depose: float  # isolate the leader, and let a majority of the others time out
    settle_majority: float  # deliver and flush everything among a majority
    flush: float
    flush_one: float  # flush one batch only
    propose: float
    read: float
    unreachable: float
    crash: float
    restart: float
    cut_link: float
    cut_node: float
    bisect: float
    heal: float
    lose_all: float  # drop everything in flight on all links
    store: float  # store a received snapshot chunk
    compact: float
    transfer: float
    full: float  # fill a disk, or free space on it
    damage: float  # corrupt a snapshot that is being received
    change: float  # propose a random membership change
    repair_membership: float  # remove wiped members, and add or promote missing ones
    join: float
    wipe: float
    pause: float  # stall or resume a member's disk
    stale_responses: float  # during reads, redeliver appends of earlier terms and old read-index responses
    late_confirmation: float  # confirm a paused leader just as the others are about to replace it
    progress: float = 0.0  # complete most writes and deliveries once, and let time pass if there is no leader
    diverge: float = 0.0  # let an isolated leader and its successor append different entries
    overtaking_snapshot: float = 0.0  # let a snapshot reach a follower before the news that its entries are committed
    purge: float = 0.0  # let a successor's snapshot replace the uncommitted entries of an isolated leader
    forget: float = 0.0  # let a node continue as a new incarnation, usually with less than it had
    copy_disk: float = 0.0  # keep a disk's contents for a later rollback
    rebase: float = 0.0  # restart a node with another snapshot and log base
    readmit: float = 0.0  # take a step toward replacing a dead incarnation
    calm: float = 0.0  # heal all links, and let replacements proceed for a few ticks


def draw_weights(rng: random.Random) -> ActionWeights:
    """Draw how often one run chooses each action.

    Most faults are disabled in some runs, so that runs differ widely. The actions with a fixed weight of 0 are enabled
    by the membership and lease campaigns.
    """

    def sometimes(weight: float, probability: float = 0.5) -> float:
        return weight * rng.random() if rng.random() < probability else 0.0

    crash = sometimes(1.5, 0.7)
    return ActionWeights(
        tick=rng.choice([10, 25, 50]),
        advance_clock=rng.choice([0.5, 2, 4]),
        depose=rng.choice([0, 1, 3]),
        settle_majority=rng.choice([0.2, 2, 4]),
        deliver=rng.choice([20, 40]),
        stream=rng.choice([0, 20, 40]),
        reorder=sometimes(25),
        duplicate=sometimes(8),
        drop=sometimes(12),
        repeat=sometimes(12),
        flush=rng.choice([2, 10, 30, 60]),
        flush_one=sometimes(20),
        propose=rng.choice([2, 5, 10]),
        read=rng.choice([2, 5, 10]),
        unreachable=sometimes(2, 0.3),
        crash=crash,
        restart=3.0 if crash else 0.0,
        cut_link=sometimes(2),
        cut_node=sometimes(2),
        bisect=sometimes(1),
        heal=rng.choice([0.5, 1, 3]),
        lose_all=sometimes(1, 0.3),
        store=rng.choice([5, 20, 40]),
        compact=sometimes(3),
        transfer=sometimes(2, 0.4),
        full=sometimes(0.6, 0.3),
        damage=sometimes(1, 0.3),
        change=0.0,
        repair_membership=0.0,
        join=0.0,
        wipe=0.0,
        pause=sometimes(0.6, 0.3),
        stale_responses=rng.choice([0, 1, 3]),
        late_confirmation=0.0,
    )


class Campaign:
    """One seeded random simulation of a Raft cluster. ``run()`` raises ``Violation``, noting the replay command."""

    kind = "faults"
    steps = STEPS
    world_class: type[World] = World
    module = "telegraft.model_checks.raft_cores"  # for the replay command

    def __init__(self, seed: int, nodes: int, core_class: type[Core] = Core, verbose: bool = False) -> None:
        self.seed = seed
        self.rng = random.Random(seed * 8 + nodes)
        self.verbose = verbose
        self.weights = draw_weights(self.rng)
        options: dict[str, Any] = {
            "election_ticks": self.election_ticks(),
            "heartbeat_ticks": 1,
            "max_entries_per_append": self.rng.choice([1, 2, 5, 256]),
            "max_append_bytes": self.rng.choice([40, 512 * 1024]),
            "max_in_flight_appends": self.rng.choice([1, 3, 64]),
            "max_uncommitted_entries": self.rng.choice([6, 4096]),
            "max_in_flight_bytes": self.rng.choice([40, 8 * 1024 * 1024]),
            "snapshot_chunk_bytes": self.rng.choice([10, 30, 1024]),
            "lease_ms": self.lease_ms(),
            "priorities": tuple(self.rng.choice([1, 2, 2]) for _ in range(nodes)),
        }
        self.world = self.world_class(nodes, core_class, **options | self.limits())
        self.leader_ticks = 0

    def limits(self) -> dict[str, Any]:
        """Return the options of the world that this kind of campaign sets in its own way."""
        return {}

    def election_ticks(self) -> int:
        return self.rng.choice([3, 4, 6])

    def lease_ms(self) -> int:
        return 0

    def run(self) -> World:
        """Perform random actions, check that the cluster then makes progress, and return the simulated cluster.

        Raises ``Violation`` if an invariant fails, with the replay command attached as a note.
        """
        world = self.world
        try:
            self.perform_actions()
            self.demand_progress()
        except Violation as violation:
            self._print_journal()
            violation.add_note(
                f"replay: .venv/bin/python -m {self.module} {self.seed} --nodes {world.size} --kind {self.kind}"
            )
            if world.journal:  # a verbose run has printed them already
                violation.add_note("last actions:" + "".join(f"\n    {action}" for action in world.journal[-12:]))
            raise
        return world

    def perform_actions(self) -> None:
        actions = self.actions()
        enabled = {name: weight for name, weight in asdict(self.weights).items() if weight > 0}
        for name in self.rng.choices(list(enabled), list(enabled.values()), k=self.steps):
            actions[name]()
            self._print_journal()

    def demand_progress(self) -> None:
        timeout = self.world.election_ticks * 2
        self.leader_ticks = self.world.converge(
            self.rng, LEADER_ELECTION_TIMEOUTS * timeout, PROGRESS_ELECTION_TIMEOUTS * timeout
        )

    def _print_journal(self) -> None:
        if self.verbose:
            for action in self.world.journal:
                print(*action)
            if self.world.journal:
                print(self.world.describe().lstrip("\n"))
            self.world.journal.clear()

    # --- actions ----------------------------------------------------------------------------------------------------

    def actions(self) -> dict[str, Callable[[], None]]:
        """Return the method that performs each action this simulation supports, by its ``ActionWeights`` field name."""
        return {
            "tick": self._tick,
            "deliver": self._deliver,
            "stream": self._stream,
            "reorder": self._reorder,
            "duplicate": self._duplicate,
            "drop": self._drop,
            "repeat": self._repeat,
            "advance_clock": self._advance_clock,
            "depose": self._depose,
            "settle_majority": self._settle_majority,
            "flush": self._flush,
            "flush_one": self._flush_one,
            "propose": self._propose,
            "read": self._read,
            "unreachable": self._unreachable,
            "crash": self._crash,
            "restart": self._restart,
            "cut_link": self._cut_link,
            "cut_node": self._cut_node,
            "bisect": self._bisect,
            "heal": self._heal,
            "lose_all": self._lose_all,
            "store": self._store,
            "compact": self._compact,
            "transfer": self._transfer,
            "full": self._full,
            "damage": self._damage,
            "pause": self._pause,
            "stale_responses": self._stale_responses,
            "progress": self._progress,
            "diverge": self._diverge,
            "overtaking_snapshot": self._overtaking_snapshot,
            "purge": self._purge,
        }

    def _random_live_node(self) -> int | None:
        up = [node_id for node_id, member in self.world.members.items() if member.up]
        return self.rng.choice(up) if up else None

    def _random_busy_link(self) -> tuple[int, int] | None:
        world = self.world
        busy = [pair for pair, link in world.links.items() if link and pair not in world.cuts]
        links = [(source, target) for source, target in busy if world.members[target].up]
        return self.rng.choice(links) if links else None

    def _tick(self) -> None:
        if node := self._random_live_node():
            self.world.tick(node, entropy=self.rng.randrange(1 << 16))

    def _advance_clock(self) -> None:
        if node := self._random_live_node():
            for _ in range(2 * self.world.election_ticks):
                self.world.tick(node)

    def _depose(self) -> None:
        """Provoke an election by letting a quorum of followers time out, usually after isolating the leader."""
        world = self.world
        leader = world.leader()
        others = [node_id for node_id, member in world.members.items() if member.up and node_id != leader]
        quorum = len(world.members) // 2 + 1
        if len(others) < quorum:
            return

        if leader and self.rng.random() < 0.7:
            world.isolate(leader)
        nodes = self.rng.sample(others, quorum)
        for _ in range(2 * world.election_ticks):
            for node in nodes:
                world.tick(node, entropy=self.rng.randrange(1 << 16))
            if self.rng.random() < 0.7:
                world.settle(nodes)

    def _progress(self) -> None:
        world = self.world
        for node, member in world.members.items():
            if world.leader() is None:
                self._tick()
            if member.up and self.rng.random() < 0.7:
                world.flush(node)
        for pair in world.links:
            if pair not in world.cuts and self.rng.random() < 0.8:
                world.deliver_all(*pair)

    def _diverge(self) -> None:
        world = self.world
        leader = world.leader()
        if not leader:
            return
        world.heal()
        world.isolate(leader)
        self._extend_log(leader)
        if self.rng.random() < 0.5:
            world.flush(leader)

        self._depose()
        self._propose()
        if self.rng.random() < 0.7:
            world.heal()

    def _purge(self) -> None:
        """Depose a leader with uncommitted entries, and let it return once its successor has compacted its log."""
        world = self.world
        world.heal()
        world.settle()  # a leader accepts no membership change before it has committed the last
        leader = world.leader()
        if not leader:
            return

        world.isolate(leader)
        self._extend_log(leader)
        self._depose()
        world.settle()

        successor = world.leader()
        if successor and successor != leader:
            world.propose(successor, count=self.rng.choice([1, 4]))
            world.settle()
            self._compact_log_of(successor)
            world.drop_all(successor, leader)  # these appends would replace the entries first
        world.heal()

    def _extend_log(self, leader: int) -> None:
        self.world.propose(leader, count=self.rng.choice([1, 3, 6]))

    def _overtaking_snapshot(self) -> None:
        world = self.world
        leader = world.leader()
        if not leader or not world.core(leader).peers:
            return

        target = self.rng.choice(world.core(leader).peers)
        world.propose(leader, count=3)
        world.settle(
            [leader, target] if self.rng.random() < 0.5 else [node for node in world.members if node != target]
        )
        world.compact(leader, world.members[leader].applied - self.rng.randrange(3))
        world.send_snapshot(leader, target)
        if link := world.links[leader, target]:
            world.deliver(leader, target, len(link) - 1)
            self._store()

    def _settle_majority(self) -> None:
        nodes = list(self.world.members)
        self.world.settle(sorted(self.rng.sample(nodes, len(nodes) // 2 + 1)))

    def _deliver(self) -> None:
        if link := self._random_busy_link():
            self.world.deliver(*link)

    def _reorder(self) -> None:
        if link := self._random_busy_link():
            self.world.deliver(*link, self.rng.randrange(len(self.world.links[link])))

    def _duplicate(self) -> None:
        if link := self._random_busy_link():
            self.world.deliver(*link, self.rng.randrange(len(self.world.links[link])), keep=True)

    def _stream(self) -> None:
        if link := self._random_busy_link():
            self.world.deliver_all(*link)

    def _drop(self) -> None:
        if link := self._random_busy_link():
            self.world.drop(*link, self.rng.randrange(len(self.world.links[link])))

    def _repeat(self) -> None:
        if self.world.history:
            self.world.repeat(self.rng.choice(self.world.history))

    def _flush(self) -> None:
        if node := self._random_live_node():
            self.world.flush(node)

    def _flush_one(self) -> None:
        if node := self._random_live_node():
            self.world.flush(node, 1)

    def _likely_leader(self) -> int | None:
        leaders = [node_id for node_id, member in self.world.members.items() if member.leads]
        if leaders and self.rng.random() < 0.95:
            return self.rng.choice(leaders)
        return self._random_live_node()

    def _propose(self) -> None:
        if node := self._likely_leader():
            self.world.propose(node, count=self.rng.choice([1, 1, 1, 2, 5]), size_bytes=self.rng.choice([0, 0, 30]))

    def _read(self) -> None:
        if node := self._likely_leader():
            self.world.read(node, self.rng.choice([1, 1, 2]))

    def _unreachable(self) -> None:
        if node := self._random_live_node():
            peers = [peer for peer in self.world.members if peer != node]
            self.world.unreachable(node, self.rng.choice(peers or [node]))

    def _crash(self) -> None:
        if node := self._random_live_node():
            member = self.world.members[node]
            survive = self.rng.randrange(len(member.pending) + 1)
            applied = self.rng.choice([member.applied, self.rng.randint(0, member.applied)])
            self.world.crash(node, survive, applied)

    def _restart(self) -> None:
        down = [node_id for node_id, member in self.world.members.items() if not member.up]
        if down:
            self.world.restart(self.rng.choice(down))

    def _cut_link(self) -> None:
        if len(self.world.members) > 1:
            self.world.cut(*self.rng.sample(list(self.world.members), 2))

    def _cut_node(self) -> None:
        leader = self.world.leader()
        victim = self.rng.choice(list(self.world.members))
        if leader and self.rng.random() < 0.6:
            victim = leader
        self.world.isolate(victim)

    def _bisect(self) -> None:
        nodes = list(self.world.members)
        self.world.isolate(*self.rng.sample(nodes, len(nodes) // 2))

    def _heal(self) -> None:
        self.world.heal()

    def _lose_all(self) -> None:
        for pair in self.world.links:
            self.world.drop_all(*pair)

    def _store(self) -> None:
        waiting = [node_id for node_id, member in self.world.members.items() if member.up and member.to_store]
        if waiting:
            self.world.store(self.rng.choice(waiting))

    def _damage(self) -> None:
        if node := self._random_live_node():
            self.world.damage(node)

    def _compact(self) -> None:
        if node := self._random_live_node():
            self._compact_log_of(node)

    def _compact_log_of(self, node: int) -> None:
        """Make a running node take a snapshot at an index that it has applied, and compact its log."""
        member = self.world.members[node]
        first = max(member.core.log.base.index, 1)
        if member.applied >= first:
            index = self.rng.choice([member.applied, self.rng.randint(first, member.applied)])
            self.world.compact(node, index, self.rng.choice([0, 0, 1, 5]))

    def _transfer(self) -> None:
        if node := self._likely_leader():
            self.world.transfer(node, self.rng.choice([0, *self.world.members]))

    def _full(self) -> None:
        full = [node_id for node_id, member in self.world.members.items() if member.full]
        if full and self.rng.random() < 0.7:
            self.world.disk_space(self.rng.choice(full), full=False)
        elif node := self._random_live_node():
            self.world.disk_space(node, full=True)

    def _pause(self) -> None:
        hung = [node_id for node_id, member in self.world.members.items() if member.hung]
        if hung and self.rng.random() < 0.7:
            self.world.hang(self.rng.choice(hung), hung=False)
        elif node := self._random_live_node():
            self.world.hang(node)

    def _stale_responses(self) -> None:
        if leader := self.world.leader():
            self._repeat_read_indexes(self._random_live_node() or leader)
            self._repeat_old_appends(leader)

    def _repeat_read_indexes(self, reader: int) -> None:
        """Start a read at ``reader``, and redeliver responses to its earlier reads. They must not complete it."""
        world = self.world
        responses = [message for message in world.history if isinstance(message, ReadIndexResponse)]
        earlier = [response for response in responses if response.target == reader]

        world.read(reader)
        for response in self.rng.sample(earlier, min(len(earlier), 2)):
            world.repeat(response)

    def _repeat_old_appends(self, leader: int) -> None:
        """Start a read at the leader, and redeliver appends that it sent in earlier terms.

        The leader must not count the followers' responses to those appends as confirmation of the read.
        """
        world = self.world
        term = world.core(leader).term
        appends = [message for message in world.history if isinstance(message, AppendEntries)]
        old = [append for append in appends if append.source == leader and append.term < term]

        world.read(leader)
        for message in self.rng.sample(old, min(len(old), 3)):
            if world.members[message.target].up:
                world.repeat(message)
                world.flush(message.target)
                while link := world.links[message.target, leader]:
                    world.deliver(message.target, leader, position=len(link) - 1)  # newest first


class PartialConnectivity(Campaign):
    """A short random run that ends with links cut permanently.

    Some majority stays fully connected. Each direction of the other links is cut at random, and members outside the
    majority may be down. The cluster must make progress and keep one leader without being healed.
    """

    kind = "partial"
    steps = 150

    def demand_progress(self) -> None:
        """Cut links at random while keeping one majority connected, and check that a stable leader emerges."""
        world = self.world
        rng = self.rng
        world.heal()
        world.repair_disks()

        nodes = list(world.members)
        connected = rng.sample(nodes, len(nodes) // 2 + 1)
        mode = rng.choice(["one-way", "both", "isolate", "down"])
        for source, target in permutations(nodes, 2):
            if source in connected and target in connected:
                continue
            if mode in ("isolate", "down") or rng.random() < 0.5:
                world.cut(source, target)
                if mode == "both":
                    world.cut(target, source)

        for node, member in world.members.items():
            if mode == "down" and node not in connected:
                if member.up:
                    world.crash(node)
            elif not member.up:
                world.restart(node)

        world.settle()
        timeout = 2 * world.election_ticks
        world.require_stable_leader(rng, SETTLE_ELECTION_TIMEOUTS * timeout, STEADY_ELECTION_TIMEOUTS * timeout)
