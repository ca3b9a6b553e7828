"""Examines the members that a run's faults have left running, but not serving, and runs the controls.

``telegraft.harness.crash_images.recovery.rejoining`` decides whether a member is stuck. If it has refused every call,
and serves after a restart, the cause was in its process. Timeouts count only against a member that has not served
since a crash, and only if a restart does not help.

If it does not, two controls show that the member's files are the cause, and not its command, the clients or the
harness:

1. A peer that serves is killed, and serves again after its restart.
2. The member joins from an empty directory. It is killed, misses as many updates as in the run, and serves again.
   Some systems refuse a member that has lost its files. If it exits at that first start, every peer must pass
   the first control instead, since the initial member often has another command than those that join it.

Each start of a control gets only a part of ``patience_s``, so a system that needs about that long is not blamed. The
restarted nodes are not traced, and nothing here enters the history.
"""

from collections.abc import Callable, Mapping
from contextlib import aclosing, suppress
from functools import partial

import trio

from linearizability.shared_output.formatting import NS_PER_S, visible
from telegraft.harness.checks.commands.check_command import faults_between
from telegraft.harness.checks.nodes.failed_restarts import describe_failure, run_control, stop_quietly
from telegraft.harness.checks.system_check import SystemView
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.crash_images.recovery import rejoining
from telegraft.harness.crash_images.recovery.refusals import Refusal, is_error_reply
from telegraft.harness.crash_images.recovery.rejoining import Member, Rejoining
from telegraft.harness.params.shape import KeyPool
from telegraft.harness.randomness import substream
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.violations import REJOIN, FailedRestart, RefusingMember
from telegraft.harness.workloads.checked_workload import CheckedWorkload
from telegraft.harness.workloads.keyed_workload import progress_key
from telegraft.harness.workloads.workload import Client, Request

CONTROL_SHARE = 0.5
"""The share of ``patience_s`` for each step of a control."""

UPDATE_STEPS = 4
"""The time for the updates that the member misses in a control, in steps."""

CONTROL_STEPS = 2 + UPDATE_STEPS

REFUSAL_S = 0.5
"""A call that takes longer to fail may have met a time limit of its client, whatever its error says."""

REFUSES_EMPTY = "exits in an empty directory"
"""The result of the second control that neither excuses nor blames the member."""


class StuckMembers:
    """Examines the ``refusing`` members, and the ``absent`` ones, which have not served since a crash.

    ``absent`` has the number of updates that each has missed.
    Until ``aclose``, the cluster has stand-ins for the nodes that were restarted.
    """

    def __init__(
        self, run: SystemView, system: System, absent: Mapping[int, int], refusing: Mapping[int, Refusal]
    ) -> None:
        assert run.course.workload is not None
        cluster = run.cluster
        self.found: list[FailedRestart | RefusingMember] = []
        self.seen: list[str] = []
        """Says why each other member is no violation."""
        self._run = run
        self._system = system
        self._cluster = cluster
        self.suspects = {number: refusal.missed for number, refusal in refusing.items()} | dict(absent)
        self._absent = absent
        self._refusing = dict(refusing)  # a member is removed if a call fails in another way before its restart
        self._refusals: dict[int, str] = {}  # the last error of each of them before that restart
        self._originals = dict(cluster.nodes)
        self._step_s = CONTROL_SHARE * system.patience_s
        self._reads = run.course.workload.reads
        self._workload = CheckedWorkload(run.course.workload)

        params = run.params
        pool = KeyPool(params.shape, run.course.first_generation)
        number = 3 * params.clients - 1  # no client of the workload has it, so its values are new
        self._client = Client(substream(params.seed, "rejoining"), number, pool=pool)
        self._key = progress_key(pool)
        self._timeouts_s = dict.fromkeys(cluster.sites, params.operation_timeout_s * run.time_scale)
        self._answers = dict.fromkeys(cluster.sites, "")  # the last error of each node
        self._serving: list[int] = []
        self._restarted_peers: dict[int, str] = {}  # the result of each one's control

    async def aclose(self) -> None:
        for number, original in self._originals.items():
            if self._cluster.nodes[number] is not original:
                await stop_quietly(self._cluster.nodes[number])
                self._cluster.nodes[number] = original

    @property
    def longest_s(self) -> float:
        controls_s = (len(self._cluster.sites) + CONTROL_STEPS * len(self.suspects)) * self._step_s
        return rejoining.LONGEST_PATIENCES * self._system.patience_s + controls_s

    async def examine(self) -> None:
        if isinstance(self._system, DescribedService):
            self._system.replace_clients()  # the crash may have broken a client program for good
        await self._drop_serving()
        if not self.suspects:
            return

        labels = " and ".join(self._originals[number].label for number in self.suspects)
        self._run.progress.enter(f"checking whether the faults keep {labels} from serving")
        if not await self._peers_serve(self._update):
            self.seen.append(f"No majority of the nodes serves, so {labels} may only lack peers")
            return

        results: dict[int, Rejoining] = {}

        async def examine_one(number: int) -> None:
            results[number] = await self._examine(number)

        async with trio.open_nursery() as nursery:
            for number in self.suspects:
                nursery.start_soon(examine_one, number)

        stuck = {}
        for number, result in sorted(results.items()):
            has_refused = number in self._refusing and (result.before_restart or result).outcome == "stuck"
            if result.outcome == "stuck" and (has_refused or number in self._absent):
                stuck[number] = result
            elif result.outcome == "rejoined" and has_refused:
                self.found.append(self._describe_refusal(number, result))
            else:
                self._note(number, result)
        if not stuck:
            return
        if await self._peers_serve(self._update):
            self._run.progress.enter("checking whether a member can rejoin at all")
            await self._conclude(stuck)
        else:
            self.seen.append(f"In a further test, the peers of {labels} stopped accepting updates")

    async def _drop_serving(self) -> None:
        """The last error of a member may have come from an old connection. It then counts as a peer of the others."""
        for number in sorted(self._refusing.keys() - self._absent.keys()):
            if await self._serves(number) or await self._serves(number):
                del self.suspects[number]
                self._refusing.pop(number, None)

    async def _examine(self, number: int) -> Rejoining:
        node = self._originals[number]
        node.on_state_change = lambda state: None  # this kill is no fault
        directory = self._cluster.sites[number].directory
        answer = partial(self._answers.__getitem__, number)
        peers_serve = partial(self._peers_serve, self._read)  # an update would be news for another suspect
        member = Member(node, directory, partial(self._serves, number), peers_serve, answer)

        def successor() -> SupervisedNode:
            self._refusals[number] = self._answers[number]
            return self._stand_in(number, ".recovery.txt")

        return await rejoining.examine(member, self._system.patience_s, self._cluster.links, successor)

    async def _conclude(self, stuck: Mapping[int, Rejoining]) -> None:
        answers = dict(self._answers)
        leader = self._run.leader()
        peers = sorted(self._serving, key=lambda peer: (self._originals[peer].may_exit, peer == leader))
        for number, result in stuck.items():
            excuse = await self._restart_peers(peers[:1]) or await self._start_empty(number)
            if excuse == REFUSES_EMPTY:
                excuse = await self._restart_peers(peers)
            if excuse:
                self._note(number, result._replace(sentence=f"{result.sentence}. But {excuse}"))
            elif number in self._absent:
                self.found.append(describe_failure(self._originals[number], REJOIN, result.error, answers[number]))
            else:
                self.found.append(self._describe_refusal(number, result))

    def _describe_refusal(self, number: int, result: Rejoining) -> RefusingMember:
        assert result.before_restart is not None
        refusal = self._refusing[number]
        faults = faults_between(self._run.folder.history, refusal.served_ns, refusal.failed_ns)
        served_s = refusal.served_ns / NS_PER_S
        failed_s = refusal.failed_ns / NS_PER_S
        return RefusingMember(
            node=number,
            name=self._originals[number].label,
            patience_s=self._system.patience_s,
            answer=self._refusals[number],
            error=result.before_restart.error,
            is_cured=result.outcome == "rejoined",
            since_s=served_s,
            at_s=failed_s,
            faults=faults.active,
            fault_context=f"It last served at {served_s:.1f} s, and failed from {failed_s:.1f} s on. {faults.sentence}",
        )

    def _note(self, number: int, result: Rejoining) -> None:
        quotation = f" (its log: {result.error})" if result.error else ""
        self.seen.append(f"In a further test, {self._originals[number].label} {result.sentence}{quotation}")

    def _stand_in(self, number: int, log_suffix: str) -> SupervisedNode:
        """Replace a node that is down, so that the proxies, the load monitor and a signal find the new processes."""
        node = self._cluster.nodes[number]
        if node.step_log:
            node.step_log.seal()
        stand_in = node.for_recoveries(self._cluster.sites[number].directory.with_suffix(log_suffix))
        stand_in.starts = node.starts  # a first start may create the database
        self._cluster.nodes[number] = stand_in
        return stand_in

    # --- controls, which return why the evidence does not count, or "" ---

    async def _restart_peers(self, peers: list[int]) -> str:
        for number in peers:
            if number not in self._restarted_peers:
                self._restarted_peers[number] = await self._restart_peer(number)
            if excuse := self._restarted_peers[number]:
                return excuse
        return ""

    async def _restart_peer(self, number: int) -> str:
        peer = self._cluster.nodes[number]
        peer.on_state_change = lambda state: None  # this kill is no fault
        await peer.crash(cuts_power=False)
        if await self._comes_to_serve(self._stand_in(number, ".control.txt")):
            return ""
        return (
            f"{peer.label} does not serve within {self._step_s:g} s of a restart either, so the cause may be the "
            "command, the client, or too short a patience_s"
        )

    async def _start_empty(self, number: int) -> str:
        if await self._serves(number):
            return "it serves after a restart of a peer"
        await stop_quietly(self._cluster.nodes[number])
        node = self._stand_in(number, ".control.txt")
        late = f"it does not serve within {self._step_s:g} s"
        cause = "so it may only be slow, or the cause may be its command or the client"

        async def start() -> str | None:
            if await self._comes_to_serve(node):
                return None
            return REFUSES_EMPTY if node.crashed else f"{late} of a start in an empty directory either, {cause}"

        async def restart() -> str | None:
            missed = self.suspects[number]
            if (added := await self._add_updates(missed, node)) < missed:
                return f"a control could make it miss only {added:,} of {missed:,} updates, which may be too many"
            if await self._comes_to_serve(node):
                return None
            return f"{late} of a restart on new files either, {cause}"

        return await run_control({self._cluster.sites[number].directory: node}, start, restart) or ""

    async def _comes_to_serve(self, node: SupervisedNode) -> bool:
        with suppress(NodeFailed):
            await node.start()
            return await rejoining.poll(partial(self._serves, node.node_id), node, self._step_s)
        return False

    async def _add_updates(self, updates: int, absent: SupervisedNode) -> int:
        """Return how many have succeeded in time."""
        peer = next(number for number in self._serving if number != absent.node_id)
        added = 0
        with absent.move_on_after(UPDATE_STEPS * self._step_s):
            async with aclosing(self._caller(peer)) as caller:
                while added < updates:
                    if await self._succeeds(caller, peer, self._update()):
                        added += 1
                    else:
                        await trio.sleep(rejoining.POLL_S)
        return added

    # --- requests ---

    async def _serves(self, number: int) -> bool:
        async with aclosing(self._caller(number)) as caller:
            return await self._succeeds(caller, number, self._read())

    async def _peers_serve(self, next_request: Callable[[], Request]) -> bool:
        """Return whether a majority of the nodes serve such a request, or one node of two."""
        serving = []

        async def try_node(number: int) -> None:
            async with aclosing(self._caller(number)) as caller:
                for _ in range(2):  # the first attempt may fail only because of an old connection
                    if await self._succeeds(caller, number, next_request()):
                        serving.append(number)
                        return

        async with trio.open_nursery() as nursery:
            for number in self._cluster.sites:
                if self._cluster.nodes[number].state == "up" and number not in self.suspects:
                    nursery.start_soon(try_node, number)
        size = len(self._cluster.sites)
        has_majority = len(serving) >= min(size // 2 + 1, size - 1)
        if has_majority:
            self._serving = sorted(serving)
        return has_majority

    def _caller(self, number: int) -> SystemCaller:
        return SystemCaller(self._system, {number: self._cluster.sites[number]}, 0, self._reads)

    def _read(self) -> Request:
        return self._workload.read_request(self._key) or self._update()

    def _update(self) -> Request:
        self._client.operations += 1
        return self._workload.update_request(self._client, self._key)

    async def _succeeds(self, caller: SystemCaller, number: int, request: Request) -> bool:
        timeout_s = self._timeouts_s[number]
        must_refuse = number in self._refusing and number not in self._refusals
        limit_s = min(timeout_s, self._step_s) if must_refuse else timeout_s  # a hang must show within the wait
        began_s = trio.current_time()
        done = await caller.call(request.f, request.recorded, node=number, timeout_s=limit_s)
        is_first = not self._answers[number]  # which may have had to start a client program
        is_prompt = is_first or trio.current_time() - began_s <= REFUSAL_S * self._run.time_scale
        if done.outcome == "ok":
            self._workload.observe(self._client, request, done.reply)
            return True
        self._answers[number] = visible(" ".join(str(done.value["detail"]).split()))
        if must_refuse and not (is_prompt and is_error_reply(done.value)):
            del self._refusing[number]
        if done.value["timed_out"]:  # a member that answers slowly still serves
            self._timeouts_s[number] = max(timeout_s, min(2 * timeout_s, self._step_s))
        return False
