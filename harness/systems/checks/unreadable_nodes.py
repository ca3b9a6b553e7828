"""Finds the nodes that restart after a kill or a power loss, but never serve again.

Many stores open their files only at the first request. ``harness.systems.recovery`` has the rules of evidence.
"""

from __future__ import annotations

from collections import defaultdict

import msgspec

from harness.cluster.node import SupervisedNode
from harness.run.failed_restarts import describe_failure
from harness.run.workload import FINAL_READ, Request
from harness.systems.checks.check import Check, Context
from harness.systems.history_calls import recorded_calls
from harness.systems.recovery import Recovery, Symptom, is_refusal


class UnreadableNodes(Check):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._down_at: dict[int, int] = {}
        self._outages: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)  # as indices of the history

    def node_changed(self, node: SupervisedNode) -> None:
        now = self.run.recorder.records
        if node.state == "down":
            self._down_at[node.node_id] = now
        elif node.node_id in self._down_at:
            self._outages[node.node_id].append((self._down_at.pop(node.node_id), now))

    async def before_stop(self) -> None:
        nodes = self.cluster.nodes
        has_missing_peer = any(node.state != "up" for node in nodes.values())
        if not self.run.liveness or has_missing_peer or self.context.workload is None:
            return

        restarts = self.run.restarts
        suspects = self.cluster.sites.keys() - self.run.excused_from_restarting(self.cluster)
        failing = self._failing_since_crash()
        number = next((n for n in sorted(suspects & failing) if restarts.has_only_crashed(nodes[n])), None)
        if number is None:
            return

        node = nodes[number]
        node.on_state_change = lambda state: None  # this kill is no fault
        self.run.enter(f"checking whether a crash keeps {node.label} from serving")
        await node.crash(cuts_power=False)
        if node.step_log:
            node.step_log.seal()
        recovery = Recovery(self.context, self.cluster, number)
        symptom = await self._start_again(recovery)
        if symptom is None or not symptom.is_certain or symptom.verb == "restart":
            return

        await self.cluster.stop()  # so that the control cannot affect it
        if failed := await recovery.control():
            restarts.notes.append(f"{node.label} cannot {failed.verb} in an empty directory either ({failed.error})")
        else:
            restarts.found.append(describe_failure(node, symptom.verb, symptom.error))

    def _failing_since_crash(self) -> set[int]:
        """Return the nodes at which some request has failed for good, and first did so after a crash.

        A node that begins to fail by itself, for example with a full disk, has had no crash since its last success.
        """
        succeeded: dict[tuple[int, str, str], int] = {}  # the last index, by node, operation and key
        failed: dict[tuple[int, str, str], int] = {}  # the index of the first error since then
        with self.run.folder.history.open("rb") as lines:
            for record in map(msgspec.json.decode, lines):
                value = record["value"]
                if record["type"] == "invoke" or "request" not in value:
                    continue
                f = "read" if record["f"] == FINAL_READ else record["f"]
                call = (value["node"], f, str(Request.from_record(f, value["request"]).key))
                if record["type"] == "ok":
                    succeeded[call] = record["index"]
                    failed.pop(call, None)
                elif is_refusal(value):
                    failed.setdefault(call, record["index"])

        return {
            call[0]
            for call, index in failed.items()
            if call in succeeded and any(succeeded[call] < up and down <= index for down, up in self._outages[call[0]])
        }

    async def _start_again(self, recovery: Recovery) -> Symptom | None:
        requests = (request for kind, request, _ in recorded_calls(self.run.folder.history) if kind == "ok")
        keys = dict.fromkeys(key for request in requests for key in recovery.workload.keys_of(request))
        try:
            return await recovery.attempt(keys, slow_s=self.system.patience_s, errors_s=self.system.patience_s)
        finally:
            await recovery.stop()
