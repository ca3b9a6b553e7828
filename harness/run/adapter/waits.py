"""Calls the methods of an adapter that may take up to its patience: the health check, the set-up and its faults."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import trio

from telegraft.harness.faults.family import FaultMissed
from telegraft.harness.message import Message, Text, joined, with_log
from telegraft.harness.run.adapter.queries import describe_call, query
from telegraft.harness.run.state import RunState
from telegraft.harness.systems.adapter_calls import AdaptiveLimit, describe_error
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.harness.workloads.words import words_of

HEALTH_CHECK_TIMEOUTS = 2
"""The operation timeouts that a health check gets at first. It may be slow while the system is unhealthy."""

POLL_S = 0.3

STATUS_INTERVAL_S = 5.0
"""Minimum interval between status lines while waiting for the system to become healthy."""

type SystemState = RunState[SystemParams, SystemCluster]


def with_logs(text: Text, cluster: SystemCluster) -> Message:
    tails = "\n".join(f"{node.label}:\n{node.log_tail()}" for node in cluster.nodes.values())
    return with_log(text, "the nodes' logs end", tails)


class Waits:
    def __init__(self, run: SystemState, system: System) -> None:
        self._run = run
        self._cluster = run.cluster
        self._system = system
        self._words = words_of(system)
        self._shown_obstacle = ""
        self._quiet_until_s = 0.0  # no obstacle is shown before then

    async def set_up(self, *, retry: bool = False) -> None:
        """Call the adapter's ``set_up``; with ``retry``, until it succeeds or a node exits. Raises ``SetUpFailed``."""
        system = self._system
        late = f"`set_up` of the adapter did not finish within {system.patience_s:g} s"
        message: Text = f"{late}; {self._words.longer('patience_s')}"
        with self._waiting("`set_up` of the adapter has not returned", quiet_s=0):
            while error := (await query(system.set_up, self._cluster.sites))[1]:
                failure = describe_call(system, "set_up", None, error)
                self._note_obstacle(failure, "trying again: " if retry else "")
                if not retry or any(node.crashed for node in self._cluster.nodes.values()):
                    raise SetUpFailed(failure) from error
                message = with_logs(joined(late, f"Its last attempt failed: {describe_error(error)}"), self._cluster)
                await trio.sleep(POLL_S)
            return
        raise SetUpFailed(message)

    async def becomes_healthy(self) -> bool:
        return not await self.why_unhealthy()

    async def why_unhealthy(self, *, at_start: bool = False) -> Text:
        """Wait until the cluster is healthy and return "", or return why it is not.

        Give up early if a node has crashed, or if ``is_healthy`` raises ``NotImplementedError`` at the start.
        """
        system = self._system
        cluster = self._cluster
        check = self._words.of("is_healthy")
        timed_out = f"{check} timed out"
        message = timed_out
        limit = AdaptiveLimit()
        began_s = trio.current_time()
        with self._waiting(f"{check} has not returned", quiet_s=STATUS_INTERVAL_S):
            while True:
                answer = None
                error = None
                sites = {number: site for number, site in cluster.sites.items() if number in cluster.serving}
                with limit.attempt(HEALTH_CHECK_TIMEOUTS * self._run.params.operation_timeout_s) as asking:
                    answer, error = await query(system.is_healthy, sites)
                if answer:
                    return ""
                message = timed_out if asking.cancelled_caught else describe_call(system, "is_healthy", answer, error)
                if at_start and isinstance(error, NotImplementedError):
                    return f": {message}"
                serving = (cluster.nodes[number] for number in sorted(cluster.serving))
                if ended := [node.label for node in serving if node.crashed]:
                    return f": {' and '.join(ended)} exited unexpectedly"
                self._note_obstacle(message, f"after {trio.current_time() - began_s:.0f} s: ")
                await trio.sleep(POLL_S)
        may_be_slow = at_start or message == timed_out
        advice = f"; {self._words.longer('patience_s')}" if may_be_slow else ""
        return joined(f" within {system.patience_s:g} s", f"{message}{advice}")

    async def call_fault_method(self, method: str, node: int, poll: bool) -> Any:
        """Call a method of an ``AdapterFault``; with ``poll``, until it returns true. Raises ``FaultMissed``."""
        system = self._system
        words = self._words
        nodes = self._cluster.nodes
        last = f"{words.of(method)} did not finish within {system.patience_s:g} s; {words.longer('patience_s')}"
        with (
            self._run.supervisor.ending_after_signal() as signal_limit,
            self._run.machine.move_on_after(system.patience_s),
        ):
            while True:
                answer, error = await query(getattr(system, method), self._cluster.sites[node])
                if error is None and (answer or not poll):
                    return answer
                last = describe_call(system, method, answer, error)
                if not poll or (nodes[node].crashed and not nodes[node].may_exit):
                    break
                await trio.sleep(POLL_S)
        if signal_limit.cancelled_caught:
            raise FaultMissed(f"{words.of(method)} was ended, because the run was interrupted")
        raise FaultMissed(last)

    def show_backlog(self, waited_s: float, missing: str) -> None:
        """See ``BacklogWait``."""
        self._run.progress.obstacle = ""
        if missing:
            self._note_obstacle(missing, f"waiting, after {waited_s:.0f} of {self._system.patience_s:g} s: ")

    @contextmanager
    def _waiting(self, obstacle: str, *, quiet_s: float) -> Iterator[None]:
        """Limit a wait to the adapter's patience. If the run is interrupted, its verdict names the last obstacle.

        A brief wait after a fault is normal, so it casts no doubt on a run that a campaign cancels just then.
        """
        run = self._run
        began_s = trio.current_time()
        run.progress.obstacle = obstacle
        self._shown_obstacle = ""
        self._quiet_until_s = began_s + quiet_s
        try:
            with run.machine.move_on_after(self._system.patience_s):
                yield
        finally:
            is_normal = run.recorder.ledger.entries and trio.current_time() - began_s < STATUS_INTERVAL_S
            if is_normal or not run.is_interrupted:
                run.progress.obstacle = ""

    def _note_obstacle(self, obstacle: str, prefix: str) -> None:
        self._run.progress.obstacle = obstacle
        if obstacle != self._shown_obstacle and trio.current_time() >= self._quiet_until_s:
            self._shown_obstacle = obstacle
            self._quiet_until_s = trio.current_time() + STATUS_INTERVAL_S
            self._run.progress.note(prefix + obstacle)
