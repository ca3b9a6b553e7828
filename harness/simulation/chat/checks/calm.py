"""Checks that planned operations disturb no client."""

from collections.abc import Collection
from functools import partial
from typing import Any

import msgspec

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Receive
from telegraft.impl.raft.messages import TimeoutNow


def _ended_with_session(record: dict[str, Any], revoked_transactions: Collection[str]) -> bool:
    """Return whether an operation in the history failed, or has an unknown outcome, because its session ended.

    When a session ends, the node closes its WebSocket and rejects retries, so the client cannot learn the outcome. A
    batch that arrives later is rejected, and the workload does not repeat it in the next session.
    """
    value = record["value"]
    fits_an_end = record["type"] == "info" or value["error"] == "session-ended"
    return fits_an_end and value.get("request", {}).get("txn_id") in revoked_transactions


class CalmChecks:
    """Checks a run in which only planned operations happen."""

    def __init__(self, cluster: ChatCluster, journal: Journal) -> None:
        self._journal = journal
        self.has_begun = False
        self.may_hand_over = False
        """Whether the current action may move leadership."""
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: ChatProcess) -> None:
        self._journal.observe(process.node.raft.driver.on_step, partial(self._step, process))

    def _step(self, process: ChatProcess, core: Core, event: Event, effects: Effects) -> None:
        """Fail the run if a node starts an election that is not part of a planned leadership transfer."""
        starts_election = core.role == "candidate" and effects.persist and effects.persist.hard_state
        if not self.has_begun or not starts_election:
            return

        is_transfer = type(event) is Receive and type(event.message) is TimeoutNow
        if not (is_transfer and self.may_hand_over):
            detail = f"node {process.node_id} starts an election in term {core.term} that no operation asked for"
            self._journal.fail("needless-election", detail)

    def check_history(self, history: bytes, revoked_transactions: Collection[str]) -> None:
        """Check that every client operation got a response, unless its session ended while it waited."""
        for record in map(msgspec.json.decode, history.splitlines()):
            has_failed = record["type"] in ("fail", "info") and "error" in record["value"]
            if has_failed and not _ended_with_session(record, revoked_transactions):
                detail = f"a {record['f']} fails although there is no fault: {record['value']['detail']}"
                self._journal.fail("calm-request-failed", detail)
