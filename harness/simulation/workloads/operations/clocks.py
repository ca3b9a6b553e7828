"""Sets the clocks of a cluster on both sides of each threshold, and checks ``docs/operations/clocks.md``.

Each step begins and ends with clocks that agree. Messages must carry the majority's time, exactly the nodes that are
more than a second off must raise the alarm, and the time that expires sessions must not follow a jump.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import trio

from harness.chat.replay.specified_log import commands_in
from harness.simulation.cluster.machines import START_MS
from harness.simulation.faults.injection import ids_of
from harness.simulation.faults.processes import HOUR_MS, YEAR_MS
from harness.simulation.workloads.operations.operated_cluster import Account, OperatedCluster, OperatedMachine, dealt
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.snowflake import EPOCH_MS
from impl.node.cluster_clock import TIME_KIND
from impl.raft.messages import Entry
from spec import chat
from spec.chat.account_types import CorrectClock

NODE_IDS = (21, 22, 23)

SKEW_MS = 1000
JUMP_MS = 3000
"""The documented errors above which a clock is wrong, and a jump is corrected."""

CHECK_S = 0.7
"""The longest time between two looks of a node at its clock, with the slow ticks of these clusters."""

ALARM_S = 1.0 + 3 * CHECK_S
"""Skew must last for a second. It takes a look each to announce it, to notice it, and to raise the alarm."""

SILENCE_S = 10.0
"""The time after which the clock of a silent peer no longer counts."""

PRECISION_MS = 50

COVERAGE = ("clock jump corrected", "clock jump tolerated", "clocks without a majority")


class _Clocks:
    def __init__(self, cluster: OperatedCluster, account: Account) -> None:
        self._cluster = cluster
        self._account = account
        self._agreed_ms = 0  # the error of the majority's clocks

    def _set(self, machines: Sequence[OperatedMachine], by_ms: int) -> None:
        """Set these clocks relative to the agreed time."""
        text = f"the clock of node {ids_of(machines)} is set to {(self._agreed_ms + by_ms) / 1000:+g} s"
        self._cluster.journal.note("fault", text, *(machine.node_id for machine in machines))
        for machine in machines:
            machine.set_clock(self._agreed_ms + by_ms)

    def _expect_near(self, subject: str, actual_ms: float, expected_ms: float, margin_ms: float = PRECISION_MS) -> None:
        if abs(actual_ms - expected_ms) > margin_ms:
            detail = f"{subject} must be {expected_ms / 1000:+.2f} s, but is {actual_ms / 1000:+.2f} s"
            self._cluster.journal.fail("wrong-timestamp", detail)

    async def _check_date(self, margin_ms: float = PRECISION_MS) -> float:
        """Send a message and check its date. Return the replicated time, which expires sessions, less the true time."""
        cluster = self._cluster
        await cluster.send(self._account)
        stamp = cluster.history.commands[-1].proposed_id
        state = cluster.history.state.chat
        elapsed_ms = cluster.proposed_s * 1000
        dated_ms = EPOCH_MS + (stamp >> chat.TIME_SHIFT) - chat.id_ahead_ms(state, stamp)
        self._expect_near("the error of a message's date", dated_ms - START_MS - elapsed_ms, self._agreed_ms, margin_ms)
        return state.time_ms - elapsed_ms

    async def _expect_alarms(self, machines: Sequence[OperatedMachine], limit_s: float = ALARM_S) -> None:
        def alarmed() -> list[int]:
            running = self._cluster.live_members()
            return [machine.node_id for machine in running if "clock-skew" in machine.node.raft.alarms.details()]

        node_ids = sorted(machine.node_id for machine in machines)
        await self._cluster.expect_soon("wrong-alarm", "the nodes with clock skew", alarmed, node_ids, limit_s)

    async def _expect_no_new_alarm(self, duration_s: float) -> None:
        for machine in self._cluster.members:
            machine.lines.clear()
        await trio.sleep(duration_s)
        for machine in self._cluster.members:
            if machine.logged("alarm raised"):
                self._cluster.journal.fail("wrong-alarm", f"{machine} reports skew that is too small or too brief")

    def _check_offsets(self) -> None:
        for machine in self._cluster.live_members():
            offset_ms = machine.node.raft.statistics().clock_offset_ms
            self._expect_near(f"the clock offset of {machine}", offset_ms, machine.clock_offset_ms - self._agreed_ms)

    def _corrections(self) -> int:
        return sum(isinstance(command, CorrectClock) for command in self._cluster.history.commands)

    async def agree(self) -> None:
        """Set all clocks to the agreed time, and wait until every node knows that."""
        cluster = self._cluster
        if wrong := [machine for machine in cluster.members if machine.clock_offset_ms != self._agreed_ms]:
            self._set(wrong, 0)
            await cluster.settled()
            await trio.sleep(1.0 + CHECK_S)  # an imprecise or lost answer is asked for again after a second
        await self._expect_alarms([])
        self._check_offsets()

    async def skew(self, size_ms: int) -> None:
        """Make one clock wrong, which must do no harm even on the leader."""
        cluster = self._cluster
        leader, follower, _ = await cluster.settled()
        wrong = cluster.random.choice((leader, leader, follower))
        corrections = self._corrections()
        is_tolerated = size_ms <= SKEW_MS
        margin_ms = SKEW_MS if is_tolerated else PRECISION_MS

        self._set([wrong], cluster.random.choice((-size_ms, size_ms)))
        await self._check_date(margin_ms)
        await self._expect_no_new_alarm(2.0 if is_tolerated else 0.9)
        await self._expect_alarms([] if is_tolerated else [wrong])
        self._check_offsets()

        if size_ms > JUMP_MS:  # a node that starts with the wrong time has never known a better one
            wrong.restart()
            await trio.sleep(0.0001)  # it has started, but no peer has reached it
            wrong.lose_messages(TIME_KIND, 3.5)
            await cluster.settled()
            await wrong.call(lambda node: node.transfer(wrong.node_id, timeout_s=2.0))
        await self._check_date(margin_ms)
        cluster.expect("wrong-timestamp", "the number of corrections", self._corrections(), corrections)

    async def slow_link(self) -> None:
        """Have clocks compared over a link whose delay exceeds the tolerated skew."""
        cluster = self._cluster
        _, follower, _ = await cluster.settled()
        cluster.journal.note("fault", f"the links of {follower} take 1.2 s", follower.node_id)
        cluster.network.extra_latency_s[follower.host] = 1.2
        self._set([follower], 400)
        await self._expect_no_new_alarm(2.4 + 2.0)
        del cluster.network.extra_latency_s[follower.host]
        await trio.sleep(1.2)

    async def jump(self, *sizes_ms: int) -> None:
        """Make a majority of the clocks jump under one leader."""
        cluster = self._cluster
        for size_ms in sizes_ms:
            await self.agree()
            machines = cluster.random.sample(await cluster.settled(), cluster.random.choice((2, 3, 3)))
            lead_ms = await self._check_date()
            corrections = self._corrections()
            is_corrected = abs(size_ms) > JUMP_MS

            self._set(machines, size_ms)
            self._agreed_ms += size_ms
            if cluster.random.random() < 0.5:
                await cluster.send(self._account)
            await trio.sleep(2 * CHECK_S if is_corrected else max(-size_ms / 1000, 2 * CHECK_S))
            await self._expect_alarms([machine for machine in cluster.members if machine not in machines])

            subject = f"after a jump of {size_ms / 1000:+g} s, "
            if size_ms < -JUMP_MS:  # or sessions would not age until the next write
                count = self._corrections() - corrections
                cluster.expect("wrong-timestamp", subject + "the number of corrections while idle", count, 1)

            gain_ms = await self._check_date() - lead_ms
            self._expect_near(subject + "the gain of the replicated time", gain_ms, 0 if is_corrected else size_ms)
            count = self._corrections() - corrections
            cluster.expect("wrong-timestamp", subject + "the number of corrections", count, int(is_corrected))
            cluster.journal.coverage[f"clock jump {'corrected' if is_corrected else 'tolerated'}"] += 1

    async def jump_with_crashes(self) -> None:
        """Make all clocks jump back and then further forward, and kill the leader as it corrects each jump."""
        cluster = self._cluster

        def strike(delay_s: float, leader: OperatedMachine, entry: Entry) -> None:
            if isinstance(commands_in(entry)[0].command, CorrectClock):
                cluster.on_proposal = lambda *_: None
                if delay_s:
                    cluster.clock.call_later(delay_s, leader.restart)
                else:
                    leader.restart()

        # The next leader finds the first correction uncommitted in its log. The second has reached nobody.
        for size_ms, delay_s in ((-3 * HOUR_MS, 0.002), (6 * YEAR_MS, 0.0), (-6 * YEAR_MS, None)):
            await cluster.settled()
            lead_ms = await self._check_date()
            if delay_s is not None:
                cluster.on_proposal = partial(strike, delay_s)
            cluster.disk_latency_s = 0.2
            self._set(cluster.members, size_ms)
            self._agreed_ms += size_ms
            await trio.sleep(CHECK_S)
            await cluster.send(self._account)
            cluster.disk_latency_s = 0.001
            await trio.sleep(0.4)  # until the slow calls have returned
            await cluster.settled()

            gain_ms = await self._check_date() - lead_ms
            most_ms = HOUR_MS if size_ms > 0 else 0
            if gain_ms > most_ms + PRECISION_MS:
                self._expect_near("the greatest gain of the replicated time in an election", gain_ms, most_ms)

    async def jump_unused(self) -> None:
        """Make all clocks jump far ahead and back without a write in between. That must not use up ids."""
        cluster = self._cluster
        await self._check_date()
        corrections = self._corrections()
        self._set(cluster.members, 40 * YEAR_MS)
        await trio.sleep(2 * CHECK_S)
        await self.agree()
        await self._check_date()
        cluster.expect("wrong-timestamp", "the number of corrections", self._corrections(), corrections)

    async def dispute(self) -> None:
        """Let the only two running voters disagree. They must keep the agreed time, also after a restart."""
        cluster = self._cluster
        leader, follower, absent = await cluster.settled()
        wrong = cluster.random.choice((leader, follower))
        with absent.down():
            await trio.sleep(CHECK_S)
            for size_ms in cluster.random.sample((-HOUR_MS, HOUR_MS), 2):
                self._set([wrong], size_ms)
                await self._expect_alarms([leader, follower])
                await self._check_date()
                leader.restart()
                follower.restart()
                await self._check_date()
                await trio.sleep(CHECK_S)
                self._check_offsets()
        cluster.journal.coverage["clocks without a majority"] += 1

    async def silence(self) -> None:
        """Pause the node whose clock is the median. In time, the others must follow the closer of their own clocks."""
        cluster = self._cluster
        leader, follower, silent = await cluster.settled()
        with silent.paused():
            self._set([leader], -60_000)
            self._set([follower], 20_000)
            await trio.sleep(SILENCE_S - 1)
            await self._check_date()
            await trio.sleep(2 + 3 * CHECK_S)
            self._agreed_ms += 20_000
            await self._check_date()
            self._set([leader], 0)
            await trio.sleep(CHECK_S)

    async def leave_range(self) -> None:
        """Set all clocks to years that ids cannot represent. Neither may do lasting harm."""
        cluster = self._cluster
        leader, *_ = await cluster.settled()
        self._set(cluster.members, 80 * YEAR_MS)
        await trio.sleep(CHECK_S)
        outcome = await leader.execute(cluster.new_message(self._account))
        cluster.expect_refusal("a write after the year 2094", outcome, "wrong-clock")

        self._set(cluster.members, -10 * YEAR_MS)
        await trio.sleep(CHECK_S)
        await self._use_many_ids(leader)
        await self.agree()
        await self._check_date()

    async def _use_many_ids(self, leader: OperatedMachine) -> None:
        """Commit commands that assign several ids while the time stands still, so that they share milliseconds."""
        cluster = self._cluster
        owner, chat_id, *_ = self._account
        guest = (await cluster.create_user()).user_id
        for command in (
            commands.CreateChat(guest, cluster.new_txn_id(), "chat", private=True),
            commands.Join(guest, chat_id, cluster.new_txn_id()),
            commands.Manage(owner, chat_id, cluster.new_txn_id(), "ban", guest),
            commands.CloseAccount(guest, guest, ""),
        ):
            await cluster.commit(command)

        batch = [cluster.new_message(self._account) for _ in range(3)]
        await leader.call(lambda node: node.execute_many(batch, timeout_s=2.0))
        await cluster.send(self._account)


async def run_clocks(workload: Workload) -> None:
    """Each step is one kind of error; eleven steps have all."""
    with OperatedCluster(workload, NODE_IDS) as cluster:
        cluster.expected_errors.append("alarm raised clock-skew")
        cluster.start()
        clocks = _Clocks(cluster, await cluster.create_user())
        steps: tuple[Callable[[], Awaitable[None]], ...] = (
            *(partial(clocks.skew, size_ms) for size_ms in (SKEW_MS - 100, SKEW_MS + 100, 25 * HOUR_MS)),
            partial(clocks.jump, JUMP_MS - 200, -JUMP_MS + 200),
            partial(clocks.jump, -JUMP_MS - 1600, JUMP_MS + 200, 25 * HOUR_MS),  # time passes until a jump is noticed
            clocks.jump_with_crashes,
            clocks.jump_unused,
            clocks.slow_link,
            clocks.dispute,
            clocks.silence,
            clocks.leave_range,
        )
        for step in dealt(workload, steps):
            await step()
            await clocks.agree()
        await cluster.history.check_states()
