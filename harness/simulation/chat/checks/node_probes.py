"""Draws the writes that workloads make inside a node, and checks their outcomes against the committed log.

These *probes* may share a log entry. The state machine always rejects them, so they do not disturb the clients' model.
"""

from collections import defaultdict
from random import Random

from telegraft.harness.chat.replay.specified_log import CommittedWrite
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.machines import ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.chat.commands import MoveMarker, Send, Write, WriteInSession
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.model_checks.conformance.chat_lockstep import to_spec

NO_CHAT = 77
NO_SESSION = 78
"""Assigned ids have a time, and are therefore far greater."""

MARKER = MoveMarker(NEVER_AN_ID, NO_CHAT, 1)

DRAWN = "message sent from inside a node"


def is_probe(command: object) -> bool:
    """Return whether a command without its session, in the node's or the specification's types, is a probe."""
    return getattr(command, "actor", None) == NEVER_AN_ID and getattr(command, "chat_id", None) == NO_CHAT


class Probes:
    """Tells probes apart by their transaction ids, which are short, so that two fit within the smallest limits."""

    def __init__(self, log: CommittedLog, journal: Journal) -> None:
        self._log = log
        self._journal = journal
        self._txn_ids: dict[Write, str] = {}
        self._replies: defaultdict[str, list[object]] = defaultdict(list)  # one for each committed attempt
        self._refusals: dict[str, str] = {}
        journal.observe(log.on_write, self._on_commit)

    def draw(self, random: Random) -> Write:
        """Return a new message. Its two forms get different rejections, so a swap of replies is noticed."""
        self._journal.coverage[DRAWN] += 1  # shared by all workloads of the run
        send = Send(NEVER_AN_ID, NO_CHAT, f"{self._journal.coverage[DRAWN]:x}", "p")
        probe: Write = send if random.random() < 0.5 else WriteInSession(NO_SESSION, send)
        self._txn_ids[probe] = send.txn_id
        return probe

    def check_outcome(self, process: ChatProcess, probe: Write, outcome: object) -> None:
        txn_id = self._txn_ids.pop(probe)
        if isinstance(outcome, OutcomeUnknown) or process.has_ended or not self._log.is_specified:
            return

        if isinstance(outcome, NotDone):
            self._refusals[txn_id] = f"node {process.node_id} ends a write as not done ({outcome.reason})"
            self._check_refusal(txn_id)
        elif to_spec(outcome) not in self._replies[txn_id]:
            detail = f"answers a write with {outcome}, but its committed entries gave {self._replies[txn_id]}"
            self._journal.fail_internally("wrong-outcome", f"node {process.node_id} {detail}", process.node_id)

    def _on_commit(self, write: CommittedWrite) -> None:
        if is_probe(write.command) and hasattr(write.command, "txn_id"):
            self._replies[write.command.txn_id].append(write.reply)
            self._check_refusal(write.command.txn_id)

    def _check_refusal(self, txn_id: str) -> None:
        if txn_id in self._refusals and self._replies[txn_id]:
            self._journal.fail("false-not-done", f"{self._refusals[txn_id]}, but it is committed")
