"""Restarts the members of a cluster with other releases, while their peers are down or restart too.

A member counts as the release that it ran last. No leader may log what another member cannot read, nor refuse what all
can. All nodes run today's code: an earlier release is only announced, so it does not hold back its own node.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import trio
from msgspec import structs

from harness.chat.replay.specified_log import commands_in
from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.themes.common import BEHIND_PROXY
from harness.simulation.workloads.operations.operated_cluster import (
    Account,
    OperatedCluster,
    OperatedMachine,
    Release,
    dealt,
)
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.node.auth_bootstrap import EXPOSED_PROBLEM
from impl.node.cluster_clock import TIME_KIND, TIME_REQUEST_KIND
from impl.node.member_health import REPORT_KIND
from impl.raft.messages import Entry
from impl.runtime.formats import FORMAT, FORMAT_6
from spec import chat

NODE_IDS = (31, 32, 33)

OLDEST = Release(0, 1)
CURRENT = Release(FORMAT, commands.SCHEMA_VERSION)
EARLIER = (Release(0, 2), Release(0, 4), Release(0, 5), Release(0, 6))
"""Releases before format 6 announce no format."""

SLOW_TICKS = {"tick_ms": 200}
"""Most of the time passes in waiting for handshakes, during which heartbeats are the only cost."""

HANDSHAKE_S = 1.5
"""The time in which running nodes connect with each other, and store what they have learned."""

REFUSED = "command held back for an earlier release"
COVERAGE = (REFUSED,)


def _release_of(machine: OperatedMachine) -> Release:
    return machine.release or CURRENT


class _Upgrades:
    def __init__(self, cluster: OperatedCluster) -> None:
        self._cluster = cluster
        self.account = Account(0, 0)
        cluster.on_proposal = self._check_proposal
        cluster.on_start.append(self._observe)

    def _oldest_peer(self, machine: OperatedMachine) -> Release:
        return min(_release_of(peer) for peer in self._cluster.members if peer is not machine)

    def _observe(self, process: NodeProcess) -> None:
        """Make a node of an earlier release ignore questions about its clock, which it would not understand."""
        if isinstance(process.machine, OperatedMachine) and _release_of(process.machine).format < FORMAT_6:
            process.node.raft.on_broadcast[TIME_REQUEST_KIND] = lambda *_: None

    def _check_proposal(self, leader: OperatedMachine, entry: Entry) -> None:
        schema = self._oldest_peer(leader).schema
        logged = commands_in(entry)[0]
        subject = f"{type(logged.command).__name__} (entry {entry.index})"
        if entry.payload[0] > schema:
            detail = f"{leader} logs {subject} in version {entry.payload[0]}, but a member knows only version {schema}"
            self._cluster.journal.fail("unreadable-entry", detail)
        if isinstance(logged.command, chat.Invite):  # its rules have changed in both versions
            rules = max(version for version in (0, 6, 7) if version <= schema)
            self._cluster.expect("unreadable-entry", f"the rules version of {subject}", logged.rules_version, rules)

    def _check_knowledge(self, machine: OperatedMachine) -> None:
        expect = partial(self._cluster.expect, "wrong-release")
        versions = machine.node.raft.versions
        oldest = self._oldest_peer(machine)
        schemas = [schema for schema in range(1, CURRENT.schema + 1) if machine.node.supports_schema(schema)]
        expect(f"the newest version that {machine} takes all peers to know", max(schemas, default=0), oldest.schema)
        expect(f"whether {machine} takes all peers to be current", versions.supports(FORMAT), oldest == CURRENT)
        known = {member.node_id: (member.schema, member.has_program) for member in versions.members()}
        for peer in self._cluster.members:
            if peer is not machine:
                subject = f"the version of {peer}, and whether it has a plug-in, on {machine}"
                expect(subject, known.get(peer.node_id), (_release_of(peer).schema, False))
                is_current = versions.peer_supports(peer.node_id, FORMAT)
                expect(f"whether {machine} takes {peer} to be current", is_current, _release_of(peer) == CURRENT)

    async def check(self) -> None:
        """Check what each running node knows, and request a command of each version through one of them."""
        cluster = self._cluster
        await trio.sleep(HANDSHAKE_S)
        machines = await cluster.settled()
        for machine in machines:
            self._check_knowledge(machine)

        user_id, chat_id, *_ = self.account
        by_version: dict[int, commands.Write] = {
            2: commands.Invite(user_id, chat_id, cluster.new_txn_id(), user_id),
            4: commands.SetRegistration(user_id, True),
            6: commands.CreateChat(user_id, cluster.new_txn_id(), "chat", private=True),
            7: commands.MakeToken(user_id, "digest", "", True, 0, 0, scope="post"),
        }
        via = cluster.random.choice(machines)
        for version, command in by_version.items():
            outcome = await via.execute(command)
            subject = f"{type(command).__name__} of version {version}"
            if version > self._oldest_peer(machines[0]).schema:
                cluster.expect_refusal(subject, outcome, "earlier-release")
                cluster.journal.coverage[REFUSED] += 1
            elif isinstance(outcome, Exception):
                cluster.journal.fail("needless-refusal", f"all members know {subject}, but it fails: {outcome}")

        # A batch is split if it has to be, and only its new commands fail.
        await self._check_batch(via)
        await self._check_batch(via, by_version[6])

    async def _check_batch(self, via: OperatedMachine, *more: commands.Write) -> None:
        cluster = self._cluster
        batch = [cluster.new_message(self.account), cluster.new_message(self.account), *more]
        outcomes = await via.call(lambda node: node.execute_many(batch, timeout_s=2.0))
        kinds = [type(outcome) for outcome in outcomes[:2]] if isinstance(outcomes, Sequence) else outcomes
        cluster.expect("needless-refusal", "the outcomes of a batch of messages", kinds, [commands.Posted] * 2)

    def install(self, machine: OperatedMachine, release: Release) -> None:
        text = f"the operator installs version {release.schema} on {machine}"
        self._cluster.journal.note("operator", text, machine.node_id)
        machine.release = None if release == CURRENT else release
        machine.restart()

    def _other_release(self, machine: OperatedMachine) -> Release:
        return self._cluster.random.choice([release for release in EARLIER if release != machine.release])

    async def roll(self) -> None:
        """Upgrade the members one by one. The last passes through the previous releases."""
        *first, last = await self._cluster.settled()
        for machine in first:
            if machine.release:
                self.install(machine, CURRENT)
                await self._cluster.settled()
        if self._cluster.leader_id() == last.node_id:
            await last.call(lambda node: node.transfer(0, timeout_s=2.0))
            await self._cluster.settled()
        for release in (*EARLIER[-2:], CURRENT):
            self.install(last, release)
            await self.check()

    async def forget(self) -> None:
        """Upgrade the peers of a member that is down. They must remember what it ran."""
        *others, absent = await self._cluster.settled()
        self.install(absent, self._other_release(absent))
        await trio.sleep(HANDSHAKE_S)
        with absent.down():
            for machine in others:
                self.install(machine, CURRENT)
            await self.check()

    async def miss(self) -> None:
        """Change a member's release while one peer is down, and then while the other is. Each must tell the other."""
        first, second, changed = await self._cluster.settled()
        with second.down():
            for _ in range(2):
                self.install(changed, self._other_release(changed))
                await trio.sleep(HANDSHAKE_S)

        with first.paused():  # so that the member's own announcement arrives first
            await trio.sleep(HANDSHAKE_S)
        await trio.sleep(HANDSHAKE_S)

        with first.down():
            self.install(changed, self._other_release(changed))
            await trio.sleep(HANDSHAKE_S)
            changed.kill()
        with changed.down():
            await self.check()

    async def overlook(self) -> None:
        """Change a member's release while a running peer is cut off. The third node's next handshake must tell it."""
        witness, unaware, changed = await self._cluster.settled()
        with changed.down():
            await trio.sleep(HANDSHAKE_S)
            with unaware.isolated():
                self.install(changed, self._other_release(changed))
                await trio.sleep(HANDSHAKE_S)
                changed.kill()
            witness.restart()
            await self.check()

    async def send_unknown(self) -> None:
        """Send the leader what a later release might. It must refuse or ignore that, and keep serving."""
        cluster = self._cluster
        leader, follower, _ = await cluster.settled()
        raft = follower.node.raft
        for number in (TIME_REQUEST_KIND, TIME_KIND, REPORT_KIND):
            raft.requests.notify(leader.node_id, number, b"\x90")

        kind = structs.replace(raft.writes.kind, encode=lambda _: bytes([CURRENT.schema + 1]))
        command = cluster.new_message(self.account)
        outcome = await follower.call(lambda _: raft.requests.run_on_leader(kind, command, cluster.clock.now + 2))
        cluster.expect_refusal("a command of a later release", outcome, "earlier-release")
        await cluster.send(self.account)


async def run_upgrades(workload: Workload) -> None:
    """Each step is one way to change releases; five steps have all."""
    with OperatedCluster(workload, NODE_IDS, BEHIND_PROXY | SLOW_TICKS) as cluster:
        # The oldest release cannot require logins, so the cluster must come up without them.
        cluster.expected_errors.append(EXPOSED_PROBLEM)
        for machine in cluster.members:
            machine.release = OLDEST
        upgrades = _Upgrades(cluster)
        cluster.start()
        upgrades.account = await cluster.create_user()
        await upgrades.check()

        steps = (upgrades.roll, upgrades.forget, upgrades.miss, upgrades.overlook, upgrades.send_unknown)
        for step in dealt(workload, steps):
            await step()
            await trio.sleep(HANDSHAKE_S)
        await cluster.settled()
        await cluster.history.check_states()
