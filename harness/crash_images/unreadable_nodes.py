"""Finds the nodes that restart after a kill or a power loss, but never serve again.

Many stores open their files only at the first request. ``telegraft.harness.crash_images.recovery.start_nodes`` has the
rules of evidence.

The control starts the node in an empty directory, because a copy before every power loss would slow all runs.

A member of a cluster may instead wait for ever, or refuse its clients after any fault.
``telegraft.harness.crash_images.recovery.stuck_members`` examines those first.
"""

import math
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import aclosing
from typing import Any

import msgspec
import trio

from linearizability.shared_output.formatting import NS_PER_S
from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import recorded_calls, recorded_faults
from telegraft.harness.checks.nodes.failed_restarts import Restarts, describe_failure, with_stop
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.crash_images.recovery.refusals import Refusal, refusing_members
from telegraft.harness.crash_images.recovery.start_nodes import Recovery, Symptom, is_refusal
from telegraft.harness.crash_images.recovery.stuck_members import StuckMembers
from telegraft.harness.faults.families.adapter_fault import AdapterFamily
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import FaultNote, StallNote
from telegraft.harness.verdict.violations import FailedRestart, RefusingMember
from telegraft.harness.workloads.workload import FINAL_READ, Request

UPDATES = None
"""Stands for all updates through a node. They move on to other keys, whereas each key is read again at the end."""

DISK_ERRORS = ("disk", "failed-syncs")
"""What the families require that make a node's writes or syncs fail."""

CLOSING_S = 15.0
"""What a campaign's time limit must leave for the check of the history and the verdict."""


class UnreadableNodes(SystemCheck):
    def __init__(self, run: SystemView, system: System, restarts: Restarts, deadline: float) -> None:
        """``deadline`` is the Unix time at which a campaign interrupts the run."""
        super().__init__(run, system)
        self._restarts = restarts
        self._deadline = deadline
        self._found: list[FailedRestart | RefusingMember] = []
        self._notes: list[FaultNote | StallNote] = []
        self._down_at: dict[int, int] = {}
        self._outages: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)  # as indices of the history
        self._replies_at_restart: dict[int, int] = {}  # those of the node when its last outage ended
        self._updates_at_crash: dict[int, int] = {}  # those of the cluster at the first crash since the node has served

    def node_changed(self, node: SupervisedNode) -> None:
        now = self.run.recorder.records
        replies = self.run.recorder.replies_by_node[node.node_id]
        if node.state == "down":
            if not node.has_exited:
                self._down_at.setdefault(node.node_id, now)
            if replies > self._replies_at_restart.get(node.node_id, 0):
                self._updates_at_crash[node.node_id] = self.run.recorder.ledger.updates
        elif node.node_id in self._down_at:
            self._outages[node.node_id].append((self._down_at.pop(node.node_id), now))
            self._replies_at_restart[node.node_id] = replies

    async def before_stop(self) -> None:
        if self.run.course.is_complete and self.run.course.liveness:
            await self._examine_crashed()
        await self._start_crashed()  # a node that exits at its first request may have ended the run early

    def judge(self, history: HistoryCheck) -> Found:
        for failure in self._found:
            yield with_stop(failure, self.run) if isinstance(failure, FailedRestart) else failure
        yield from self._notes

    async def _start_crashed(self) -> None:
        if idle := await self._restarts.start_again():
            await self._examine(idle[0])

    async def _examine_crashed(self) -> None:
        nodes = [self.cluster.nodes[number] for number in sorted(self.cluster.sites.keys() - self._restarts.excused)]
        crashed = [node for node in nodes if self._restarts.has_only_crashed(node)]
        absent = self._absent_members(crashed)
        refusing = self._refusing_members(nodes)
        for node in crashed:  # one that has served since its crash may only be unable to read a part of its data
            if node.node_id in refusing.keys() - absent.keys() and self._fails_since_crash(node.node_id):
                del refusing[node.node_id]
        if (absent or refusing) and any(node.crashed for node in self.cluster.nodes.values()):
            await self._start_crashed()  # the controls leave it without its peers
        async with aclosing(StuckMembers(self.run, self.system, absent, refusing)) as members:
            if members.suspects:
                await self._examine_members(members)
            if members.found:
                return
            for node in crashed:
                if self._fails_since_crash(node.node_id):
                    await self._examine(node)
                    return

    def _absent_members(self, crashed: list[SupervisedNode]) -> dict[int, int]:
        """Return the running members that have served, but not since a crash, and how many updates each has missed."""
        if len(self.cluster.sites) == 1:
            return {}
        recorder = self.run.recorder
        absent = {}
        for node in crashed:
            number = node.node_id
            has_served_since = recorder.replies_by_node[number] != self._replies_at_restart.get(number)
            if node.state != "up" or has_served_since:
                continue
            if excuse := self._excuse(node) if number in self._updates_at_crash else "it had not served before":
                self._add_to_reason(f"Since its last crash, {node.label} has not served, but {excuse}")
            else:
                absent[number] = recorder.ledger.updates - self._updates_at_crash[number]
        return absent

    def _refusing_members(self, nodes: list[SupervisedNode]) -> dict[int, Refusal]:
        """Return the running members that served before the faults, and refuse their clients without an excuse."""
        workload = self.run.course.workload
        assert workload is not None
        found = refusing_members(self.run.folder.history, {*workload.reads, FINAL_READ})
        refusing = {}
        for node in nodes:
            refusal = found.get(node.node_id)
            if refusal is None or node.state != "up" or node.may_exit:
                continue
            if excuse := self._excuse(node) or self._broken_call(node, refusal):
                self._add_to_reason(f"Clients are refused by {node.label}, but {excuse}")
            else:
                refusing[node.node_id] = refusal
        return refusing

    def _broken_call(self, node: SupervisedNode, refusal: Refusal) -> str:
        """A command that drains a member, for example, may not have got as far as putting it back.

        A call is only a victim of the member if that was already failing, and no fault could be the reason.
        """
        actions = self.params.actions
        faults = [fault for fault in recorded_faults(self.run.folder.history) if fault.family not in actions]
        for call in self.run.actions.broken_calls:
            began_ns = call.began_s * NS_PER_S
            ended_ns = call.ended_s * NS_PER_S
            if call.node != node.node_id or ended_ns < refusal.served_ns:
                continue
            has_met_fault = any(fault.start <= ended_ns and began_ns <= (fault.end or math.inf) for fault in faults)
            if began_ns <= refusal.failed_ns or has_met_fault:
                return f"a call of the action {call.action} has failed on it, and may have left it so"
        return ""

    def _excuse(self, node: SupervisedNode) -> str:
        """Return what else may keep a member from serving, or ""."""
        if node.clock is not None:
            return "the run has clock steps"
        for fault in recorded_faults(self.run.folder.history):
            family = self.params.families.get(fault.family)
            is_lasting = isinstance(family, AdapterFamily) or (family and family.requires in DISK_ERRORS)
            if is_lasting and str(node.node_id) in fault.nodes:
                return f"the fault {fault.family} has hit it too"
        return "a fault has not healed" if self.run.nemesis and self.run.nemesis.problems else ""

    async def _examine_members(self, members: StuckMembers) -> None:
        self.run.progress.expect_delay(members.longest_s)
        with trio.move_on_after(max(self._deadline - time.time() - CLOSING_S, 0)) as limit:
            await members.examine()
        self._found += members.found
        for sentence in members.seen:
            self._add_to_reason(sentence)
        if limit.cancelled_caught:
            self._add_to_reason("The time limit did not suffice to check whether a member is stuck for good")

    def _add_to_reason(self, sentence: str) -> None:
        self._notes.append(StallNote(sentence))

    async def _examine(self, node: SupervisedNode) -> None:
        number = node.node_id
        has_missing_peer = any(other.state != "up" for other in self.cluster.nodes.values())
        if has_missing_peer or number not in self.cluster.sites or self.run.course.workload is None:
            return

        node.on_state_change = lambda state: None  # this kill is no fault
        self.run.progress.enter(f"checking whether a crash keeps {node.label} from serving")
        await self.cluster.nodes[number].crash(cuts_power=False)  # which may be its stand-in
        if node.step_log:
            node.step_log.seal()
        recovery = Recovery(self.run, self.system, [number])
        symptom = await self._start_again(recovery)
        if symptom is None or not symptom.is_certain or symptom.verb == "restart":
            return

        await self.cluster.stop()  # so that the control cannot affect it
        if failed := await recovery.control():
            note = f"{node.label} cannot {failed.verb} in an empty directory either ({failed.error})"
            self._notes.append(FaultNote(note))
        else:
            self._found.append(describe_failure(node, symptom.verb, symptom.error))

    def _fails_since_crash(self, number: int) -> bool:
        """Return whether some request to a node fails for good, and each such request first did so after a crash.

        A node that begins to fail by itself, for example with a full disk, has had no crash since its last success.
        """
        created: dict[str, int] = {}  # the index of each key's first success, through any node
        succeeded: dict[str | None, int] = {}  # the last index, for the reads of each key and for ``UPDATES``
        failed: dict[str | None, int] = {}  # the index of the first error since then
        for record, key, is_read in self._completions():
            call = key if is_read else UPDATES
            if record["type"] == "ok":
                created.setdefault(key, record["index"])
            if record["value"].get("node") != number:
                continue
            if record["type"] == "ok":
                succeeded[call] = record["index"]
                failed.pop(call, None)
            elif is_refusal(record["value"]):
                failed.setdefault(call, record["index"])

        def has_crashed(since: int, until: int) -> bool:
            return any(since < up and down <= until for down, up in self._outages[number])

        if not all(has_crashed(succeeded.get(call, 0), index) for call, index in failed.items()):
            return False
        has_unread_key = any(has_crashed(index, failed[key]) for key, index in created.items() if key in failed)
        return has_unread_key or bool(failed.keys() & succeeded.keys())

    def _completions(self) -> Iterator[tuple[dict[str, Any], str, bool]]:
        """Yield each completion with each of its keys, and whether it is the workload's read of that key."""
        workload = self.run.course.workload
        assert workload is not None
        with self.run.folder.history.open("rb") as lines:
            for record in map(msgspec.json.decode, lines):
                if record["type"] == "invoke" or "request" not in record["value"]:
                    continue
                f = "read" if record["f"] == FINAL_READ else record["f"]
                request = Request.from_record(f, record["value"]["request"])
                for key in workload.keys_of(request):
                    is_read = msgspec.json.encode(workload.read_request(key)) == msgspec.json.encode(request)
                    yield record, str(key), is_read

    async def _start_again(self, recovery: Recovery) -> Symptom | None:
        requests = (request for kind, request, _ in recorded_calls(self.run.folder.history) if kind == "ok")
        keys = dict.fromkeys(key for request in requests for key in recovery.workload.keys_of(request))
        try:
            return await recovery.attempt(keys, slow_s=self.system.patience_s, errors_s=self.system.patience_s)
        finally:
            await recovery.stop()
