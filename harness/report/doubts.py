"""The reasons why a run without a violation is unknown. Their codes and fields are public; their sentences are not."""

from __future__ import annotations

from harness.report.remarks import Advice, Command, Doubt


class Interrupted(Doubt):
    """A signal ended the run. ``obstacle`` says what it was waiting for, if anything."""

    code = "interrupted"
    obstacle: str

    def sentence(self, command: Command) -> str:
        return "the run was interrupted" + (f" while it was waiting: {self.obstacle}" if self.obstacle else "")


class ServerNotReached(Doubt):
    """Kills and pauses miss the server, because the node's commands did not start it."""

    code = "server-not-reached"
    detail: str


class AllNodesExited(Doubt):
    """The run ended early, because no node was left."""

    code = "all-nodes-exited"
    template = "all nodes exited, so the run ended early: {detail}"
    detail: str


class NodeCrashed(Doubt):
    """A node exited by itself, or did not shut down cleanly."""

    code = "node-crashed"
    node: int
    detail: str


class NodeNotStarted(Doubt):
    """A node did not start, or did not come back after a fault."""

    code = "node-not-started"
    detail: str


class SetUpIncomplete(Doubt):
    """The cluster did not become healthy, or could not be set up for the workload."""

    code = "set-up-failed"
    detail: str


class FaultNotSupported(Doubt):
    """A fault cannot be injected on this machine, or into this program."""

    code = "fault-unsupported"
    detail: str


class AdapterMistake(Doubt):
    """The adapter or its workload has a bug."""

    code = "adapter-mistake"
    detail: str


class HarnessFailed(Doubt):
    """The harness failed with an unexpected error. Its traceback is in ``file``."""

    code = "harness-failed"
    template = "the harness failed ({error}): see {file} in the run folder"
    error: str
    file: str


class CheckIncomplete(Doubt):
    """A check beside that of the history, or a phase of ``harness day``, could not be completed."""

    code = "check-incomplete"
    detail: str


class DiskNotTracked(Doubt):
    """Syncs could not be tracked, or a power loss could not reach the nodes' data."""

    code = "disk-not-tracked"
    detail: str


class ProxiesBypassed(Doubt):
    """Link faults missed the traffic of nodes or clients."""

    code = "proxies-bypassed"
    detail: str


class NeverSucceeded(Doubt):
    """No call of an operation succeeded. ``error`` is the most common outcome, which ``times`` of the calls had."""

    code = "never-succeeded"
    template = "no {operation} succeeded: {times:,} of {calls:,} ended with {error}; {detail}"
    operation: str
    calls: int
    times: int
    error: str
    detail: str


class NoProgress(Doubt):
    """The system did not serve reads and writes again after all faults had healed."""

    code = "no-progress"
    template = "no progress: {detail}"
    detail: str


class HistoryUndecided(Doubt):
    """The check of the history reached no verdict."""

    code = "history-undecided"
    detail: str


class FaultsMissed(Doubt):
    """Requested families did not fire, had no effect, tested nothing, or left a server running."""

    code = "faults-missed"
    not_fired: list[str]
    ineffective: list[str]
    untested: list[str]
    unreached: dict[str, str]  # the reason, by family
    has_workload_begun: bool
    has_notes: bool

    def sentence(self, command: Command) -> str:
        longer = f"use a longer --duration{command.redirect('--duration')}"
        no_target = "target nodes down, or cluster too small"
        clauses = [
            ("did not fire", self.not_fired, longer if self.has_workload_begun else "the workload never began"),
            ("had no effect", self.ineffective, "see the fault notes" if self.has_notes else no_target),
            ("tested nothing", self.untested, "no update that was acknowledged before them was read afterwards"),
            *(("tested nothing", [family], reason) for family, reason in self.unreached.items()),
        ]
        return "; ".join(f"requested faults {how}: {', '.join(names)} ({why})" for how, names, why in clauses if names)


class TooFew(Doubt):
    """A row of ``sanity`` is not met. ``advice`` is a doubt or a hint that explains it, or null."""

    code = "too-few"
    event: str
    required: int | float
    observed: int | float
    advice: Advice | None

    def sentence(self, command: Command) -> str:
        advice = f" ({self.advice.sentence(command)})" if self.advice else ""
        return f"too few {self.event}: {self.observed} of at least {self.required}{advice}"
