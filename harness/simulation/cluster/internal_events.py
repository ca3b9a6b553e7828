"""Records what happens inside the nodes, for counterexamples: their log lines, and the steps that they do not log."""

from collections.abc import Mapping
from textwrap import shorten

from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Persist

OMITTED_FIELDS = ("do", "seconds", "directory_id")
"""Advice for operators, and values that explain nothing."""

FIELD_COLUMNS = 80


def note_log_line(journal: Journal, node_id: int, message: str, fields: Mapping[str, object]) -> None:
    shown = [
        f"{name} {shorten(str(value), FIELD_COLUMNS)}" for name, value in fields.items() if name not in OMITTED_FIELDS
    ]
    details = f" ({', '.join(shown)})" if shown else ""
    journal.note("internal", f"node {node_id}: {message}{details}", node_id)


class UnloggedSteps:
    """Observes the Raft steps of one process that remove entries or replace its state."""

    def __init__(self, journal: Journal, process: NodeProcess) -> None:
        self._journal = journal
        self._process = process
        driver = process.node.raft.driver
        self._last_index = driver.core.log.last_index
        driver.on_step.insert(0, journal.guarded(self._on_step))  # the journal takes no events once a check has failed

    def _on_step(self, core: Core, _: Event, effects: Effects) -> None:
        if effects.restore is not None:
            self._note(f"begins to install the snapshot of entry {effects.restore.index}")
        if effects.persist is not None:
            self._on_write(effects.persist)
            self._last_index = core.log.last_index

    def _on_write(self, write: Persist) -> None:
        if write.base is not None:
            self._note(f"drops its log up to entry {write.base.index}")
        if write.entries and write.entries[0].index <= self._last_index:
            first = write.entries[0]
            self._note(f"replaces its entries {first.index} to {self._last_index} with those of term {first.term}")

    def _note(self, text: str) -> None:
        if not self._process.has_ended:
            self._journal.note("internal", f"node {self._process.node_id} {text}", self._process.node_id)
