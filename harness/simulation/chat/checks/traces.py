"""Reads the traces that nodes have recorded, and checks that each holds the steps of every process, in order."""

from collections import defaultdict
from itertools import groupby

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatMachine, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft.step_record import RecordedEnd
from telegraft.model_checks.conformance.traces.reader import TraceFile

END_MARKER_BYTES = 200
"""More than the size of the line that ends a trace, which each process may write past the limit."""

CHECKED = "trace checked"
COVERAGE = (CHECKED,)


class Traces:
    """Notes the time of each step of the processes that record a trace."""

    def __init__(self, cluster: ChatCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._steps_s: dict[tuple[ChatMachine, int], dict[str, list[float]]] = defaultdict(
            dict
        )  # by disk, then by run id
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: ChatProcess) -> None:
        """If a newly started node writes a trace file, record the time of each of its Raft steps for comparison."""
        raft = process.node.raft
        machine = process.machine
        if not raft.config.trace_file or process.has_ended:
            return
        steps_s: list[float] = []

        def note_step(*_: object) -> None:
            if not process.has_ended:
                steps_s.append(process.clock.now)

        self._steps_s[machine, machine.incarnation][raft.run_id] = steps_s
        self._journal.observe(raft.driver.on_step, note_step)

    def check(self) -> None:
        """Check the trace on each machine's current disk."""
        for (machine, incarnation), runs in self._steps_s.items():
            if incarnation != machine.incarnation:
                continue
            if problem := self._problem(machine, runs):
                self._journal.fail("wrong-trace", f"the trace of node {machine.node_id} {problem}")

    def _problem(self, machine: ChatMachine, runs: dict[str, list[float]]) -> str:
        """Describe what is wrong with a machine's trace file, or return "" if nothing is.

        ``runs`` maps the run id of each process that wrote to the file to the times of its Raft steps.
        """
        config = machine.config()
        assert config.trace_file is not None
        file = TraceFile(config.trace_file)
        size_bytes = config.trace_file.stat().st_size
        lines_by_run = {run_id: list(lines) for run_id, lines in groupby(file, lambda line: line.life)}
        if file.torn_lines or size_bytes > config.trace_limit_bytes + END_MARKER_BYTES * len(runs):
            return f"has {size_bytes} bytes and {file.torn_lines} torn lines"

        for run_id, steps_s in runs.items():
            self._journal.coverage[CHECKED] += 1
            lines = lines_by_run.get(run_id, [])
            numbers = [line.seq for line in lines if not isinstance(line.body, RecordedEnd)]
            end_reasons = [line.body.why for line in lines if isinstance(line.body, RecordedEnd)]

            # The first record is the initial state. The steps of the last instant may still be buffered.
            max_records = 1 + len(steps_s)
            min_records = 1 + sum(at_s < steps_s[-1] for at_s in steps_s)

            # Tracing stops early if the file runs out of room.
            is_full = bool(end_reasons) and size_bytes > config.trace_limit_bytes / 8
            if is_full:
                min_records = 0

            is_in_order = numbers == list(range(len(numbers)))
            if not is_in_order or not min_records <= len(numbers) <= max_records:
                return f"has {len(numbers)} records of a process that took {len(steps_s)} steps, or not in order"
        return ""
