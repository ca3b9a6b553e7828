"""Checks that a node's messages do not multiply, and counts the signs that a run has put it under pressure.

Each component asserts the bounds of its own queues and caches. ``core.contract`` checks those of the Raft core.
"""

import re
from collections import Counter
from collections.abc import Sequence
from functools import partial

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Loaded
from telegraft.impl.raft.messages import AppendEntries, Entry

QUOTA_PROBLEM = re.compile(rb"too-many-(writes|requests)")

MAX_RESENDS_PER_S = 500
"""How often a leader may send one entry to one follower within a second. A storm reaches many thousands."""

COVERAGE = (
    "limit reached: unapplied entries",
    "limit reached: entries in one append",
    "request refused as overloaded",
    "write queued for room in the log",
    "log segment rolled over",
    "database checkpoint",
    "entries read from disk for a member",
    "entries read from disk for the state machine",
)


class Bounds:
    """Observes the sockets, and the steps and applied batches of every node."""

    def __init__(self, cluster: ChatCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._sends: Counter[tuple[int, ...]] = Counter()  # by second, term, follower and first entry
        journal.observe(cluster.on_start, self._observe)
        journal.observe(cluster.network.on_send, self._count_refusal)

    def _observe(self, process: ChatProcess) -> None:
        self._journal.observe(process.node.raft.driver.on_step, partial(self._on_step, process))
        self._journal.observe(process.node.raft.on_applied, partial(self._on_applied, process))

    def _count_refusal(self, _: Socket, data: bytes) -> None:
        if b"overloaded" in data:
            self._journal.coverage["request refused as overloaded"] += 1
        if self._cluster.options.get("user_writes_per_s") == 0 and QUOTA_PROBLEM.search(data):
            self._journal.fail("queue-bound", "a node responds with 429, although its rate limits are disabled")

    def _on_step(self, process: ChatProcess, core: Core, event: Event, effects: Effects) -> None:
        coverage = self._journal.coverage
        for message in effects.send:
            if type(message) is AppendEntries and message.entries:
                self._count_send(message)
                if len(message.entries) == core.settings.max_entries_per_append:
                    coverage["limit reached: entries in one append"] = 1

        if type(event) is Loaded and effects.send:
            coverage["entries read from disk for a member"] = 1
        if effects.accepted:
            raft = process.node.raft
            if core.log.last_index - raft.applier.applied_index == raft.limits.max_unapplied_entries:
                coverage["limit reached: unapplied entries"] = 1
            if raft.driver.write_queue:
                coverage["write queued for room in the log"] = 1

    def _count_send(self, append: AppendEntries) -> None:
        key = int(self._cluster.clock.now), append.term, append.target, append.entries[0].index
        self._sends[key] += 1
        if self._sends[key] > MAX_RESENDS_PER_S:
            sent = f"node {append.source} sends entry {append.entries[0].index} to node {append.target}"
            self._journal.fail("message-storm", f"{sent} more than {MAX_RESENDS_PER_S} times in a second")

    def _on_applied(self, process: ChatProcess, entries: Sequence[Entry], _replies: object) -> None:
        raft = process.node.raft
        coverage = self._journal.coverage
        if entries[0].index <= raft.driver.core.log.evicted:
            coverage["entries read from disk for the state machine"] = 1
        log = raft.persistence.statistics().log
        if log.segments + log.removed_segments > 1:
            coverage["log segment rolled over"] = 1
        if process.state_machine.has_checkpointed:
            coverage["database checkpoint"] = 1
