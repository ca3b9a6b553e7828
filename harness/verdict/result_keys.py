"""The keys of a run's verdict.json, in the groups in which runs write them. The manual is generated from this file.

A run writes those keys of a group that it has set, and each object among them with all its keys, except for those that
are ``OPTIONAL``. Whatever a saved result lacks is read as its default.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, TypeAlias

import msgspec
from pydantic import BaseModel, ConfigDict, Field

from linearizability.verdict import Case, Dependency
from telegraft.harness.verdict.remarks import CODED, Doubt, Hint, Suspicion, coded
from telegraft.harness.verdict.violations import CrashImage, OtherViolation, Violation

VerdictName: TypeAlias = Literal["valid", "invalid", "unknown"]

OPTIONAL = Field(exclude_if=lambda value: value is None)
"""Marks a key of an object that is left out if it has no value. Its docstring must say when."""


class Keys(BaseModel):
    """An object in verdict.json."""

    model_config = ConfigDict(extra="allow", validate_by_name=True, serialize_by_alias=True, defer_build=True)

    def record(self) -> dict[str, Any]:
        """Return the keys that were set, as ``json.load`` would."""
        return as_json(self.model_dump(exclude_unset=True))

    def record_of_group(self) -> dict[str, Any]:
        """Like ``record``, but each object below these keys has its defaults too."""
        return as_json(self.model_dump(include=self.model_fields_set))


def as_json(keys: Mapping[str, Any]) -> dict[str, Any]:
    return msgspec.json.decode(msgspec.json.encode(keys, enc_hook=str), type=dict[str, Any])


class OperationCounts(Keys):
    ok: int = 0
    """The calls that succeeded."""
    fail: int = 0
    """Those that had no effect."""
    unknown: int = 0
    """Those that may have had one, or were still pending."""
    rejected: int = 0
    """Those among ``ok`` whose reply was a rejection."""


class CheckedCounts(Keys):
    checked: int = 0
    """The responses that match the specification."""
    rejected: int = 0
    """Those among them that were rejections."""
    under_faults: int = 0
    """Those that were given during a fault."""


class Requirement(Keys):
    name: str = ""
    """The event."""
    required: int | float = 0
    """How often a valid run must observe it."""
    observed: int | float = 0
    """How often this run did."""
    ok: bool = False
    """Whether that is enough."""


class Machine(Keys):
    processors: int = 0
    """The number of CPUs."""
    load: float = 0.0
    """The load average at the end."""
    processor_s: float = 0.0
    """The CPU time of the harness and the nodes."""
    waited_for_processor_s: float = 0.0
    """How long they waited for a CPU."""
    slowdown: float = 1.0
    """How many times as long their work took as on an idle machine."""
    steal: float = 0.0
    """The share of CPU time that the hypervisor withheld."""
    latest_wake_up_s: float = 0.0
    """The longest delay of a timer in the harness."""
    busy: str = ""
    """A sentence if the machine was busy, else empty."""


class Rate(Keys):
    requested_per_s: float = 0.0
    """The operations per second that all clients were to issue."""
    reached_per_s: Annotated[float | None, OPTIONAL] = None
    """Those that they completed. It is missing if the workload ended within a second."""
    harness_cores: Annotated[float | None, OPTIONAL] = None
    """The cores that the harness used meanwhile. It is missing in the same case."""
    harness_limit: str = ""
    """A sentence if the harness limited the rate, else empty."""


class Outline(Keys):
    text: str = ""
    """A text of another key."""
    summary: str = ""
    """What a headline shows of it."""
    details: str = ""
    """What follows that headline."""
    brief: str = ""
    """What a list shows of it."""


class CommonKeys(Keys):
    """Every run has these keys."""

    verdict: VerdictName
    """``valid``, ``invalid`` or ``unknown``."""
    reason: str = ""
    """The violation, the first doubt, or what a valid verdict covers."""
    doubts: list[str] = []
    """Every reason why the run is unknown, with likely root causes first. Empty for other verdicts."""
    coded_doubts: list[Annotated[Doubt, *CODED]] = []
    """The same doubts in the same order, each with its [code and fields](#doubts)."""
    coded_hints: list[Annotated[Hint, *CODED]] = []
    """The hints beside the verdict, each with its [code and fields](#hints)."""
    coded_violations: list[Annotated[Violation, *coded(OtherViolation)]] = []
    """The violations of an invalid run, each with its [code and fields](#violations). The first leads the verdict."""
    violation_class: str = Field(default="", validation_alias="class", serialization_alias="class")
    """The class of the violation, such as ``not-linearizable`` or ``election-safety``. It may be empty."""
    core: list[int] = []
    """The indices in ``history.jsonl`` of the calls that prove the violation."""
    sources: list[int] = []
    """The indices of the other writes that their replies saw."""
    evidence: list[str] = []
    """Requests or logged steps outside the history that show the violation."""
    anomaly: str = ""
    """The first key of ``violations``, such as ``stale-read``. It may be more specific than the class."""
    violations: dict[str, int] = {}
    """A lower bound on the number of violations, by anomaly."""
    active_faults: list[str] | None = None
    """Null, unless there is a violation whose time is known: then the faults that were active."""
    fault_context: str = ""
    """A sentence about those faults, or about the last one before the violation."""
    operations: dict[str, OperationCounts] = {}
    """The number of calls, by operation."""
    coverage: dict[str, CheckedCounts] = {}
    """The checked responses of the chat, by command or query."""
    faults: dict[str, int] = {}
    """The number of faults that started, by family."""
    fault_outcomes: dict[str, dict[str, int]] = {}
    """How many of them were ``tested``, ``untested`` and ``missed``, by family."""
    faults_missed: list[str] = []
    """The requested families of which no fault was tested."""
    faults_not_tried: list[str] = []
    """The families that the run could have had, but that were not requested."""
    fault_notes: list[str] = []
    """What individual faults did, or why they tested nothing."""
    leader_changes: int | None = None
    """How often another node became the leader."""
    seed: int | None = None
    """The seed of the schedule and of the clients' choices."""
    shape: dict[str, int | float] = {}
    """The workload's load and shape, if a part of the shape was given or drawn."""
    bug: str = ""
    """The injected bug, or empty."""
    run_dir: str = ""
    """The run folder."""
    duration_s: float | None = None
    """How long the workload ran."""
    check_s: float | None = None
    """How long the check of the history took."""
    history_verdict: VerdictName | None = None
    """The verdict on the history alone, as ``telegraft check`` gives it."""
    history_reason: str = ""
    """The reason for that verdict."""
    not_checked: list[str] = []
    """What the checks that passed have left out."""
    progress: str = ""
    """How far an undecided check got."""
    liveness: str = ""
    """What made no progress after all faults had healed, or empty."""
    failed_restarts: list[str] = []
    """The nodes that cannot restart after a kill or a power loss."""
    crashes: list[str] = []
    """Each crash or unclean shutdown of a node, whatever the verdict."""
    problems: list[str] = []
    """Whatever else went wrong with the set-up, the adapter, the faults or the harness, whatever the verdict."""
    machine: Machine = Field(default_factory=Machine)
    """How busy the machine was."""
    rate: Rate = Field(default_factory=Rate)
    """The rate of operations."""
    sanity: list[Requirement] = []
    """The events that a valid run must observe."""
    replay: str = ""
    """The command that repeats the run."""
    command_lines: dict[str, list[list[str]]] = {}
    """The commands of each node's first start, by node."""
    headline: list[str] = []
    """The first lines of the terminal's summary."""
    outlines: list[Outline] = []
    """The parts of the texts that a summary does not show in one piece."""


class ReportKeys(Keys):
    """Unless it has ``--no-report``, a run has one of these keys."""

    report: str = ""
    """The path of ``report.html``."""
    report_error: str = ""
    """Why it was not written. That does not change the verdict."""


class SystemDescription(Keys):
    name: str = ""
    """The adapter's name."""
    version: str = ""
    """The system's version, or empty."""
    model: str = ""
    """The value of ``--model``."""
    options: dict[str, str] = {}
    """The adapter's options, drawn or given."""
    uncut: list[str] = []
    """The ports that may bypass the proxies."""

    def __str__(self) -> str:
        return " ".join(filter(None, [self.name, self.version, *(f"{name}={v}" for name, v in self.options.items())]))


class SmokeTest(Keys):
    works: bool = False
    """Whether each operation succeeded, and nothing went wrong."""
    headline: str = ""
    """That outcome as a sentence, unless the run is invalid."""
    hints: list[str] = []
    """Sentences for the adapter's author."""
    go_on: str = ""
    """The command of the next run, if the adapter works."""


class Example(Keys):
    anomaly: str = ""
    """Its class."""
    sentence: str = ""
    """What happened."""
    core: list[int] = []
    """The indices of its calls."""
    cycle: list[Dependency] = []
    """As ``cycle`` above."""
    cases: list[Case] = []
    """As ``cases`` above."""
    labels: dict[int, str] = {}
    """As ``labels`` above."""
    is_allowed: bool = False
    """Whether the guarantee allows it."""


class ShownStep(Keys):
    line: int | None = None
    """Its line in ``steps.jsonl``, or null if it was not logged."""
    text: str = ""
    """The action, or the line itself if the model has no such step."""
    changes: list[str] = []
    """What it changed in the model's state."""
    span_ns: tuple[int, int] | None = None
    """The two times of the history between which the line was written, or null."""

    def __str__(self) -> str:
        return f"not logged: {self.text}" if self.line is None else f"line {self.line}: {self.text}"


class ProtocolOutcome(Keys):
    verdict: VerdictName
    """The verdict on the steps alone."""
    reason: str = ""
    """The reason for it."""
    steps: int = 0
    """The number of steps that the model explains."""
    line: int | None = None
    """The line of ``steps.jsonl`` at which the check stopped, or null."""
    last_steps: list[ShownStep] = []
    """The steps up to that line."""
    details: list[str] = []
    """Sentences on the steps that were possible there, and on the actions that the log covers."""


class CheckOutcome(Keys):
    verdict: VerdictName
    """The verdict of this command alone, apart from crash images."""
    reason: str = ""
    """The reason for it."""
    not_checked: list[str] = []
    """What a valid verdict does not cover."""
    passes_under_load: int = 0
    """With ``check_always``, how often it passed during the workload."""
    passed_ns: int | None = None
    """When the last call that passed began, by the clock of the history, or null."""
    failed_ns: int | None = None
    """When the complaint first showed, or null."""
    node: int | None = None
    """The node that was the ``HOST`` of the failed call on which the verdict rests, or null."""
    status: int | None = None
    """The exit status of that call, or null."""
    stdout: list[str] = []
    """The first lines of its output."""
    stderr: list[str] = []
    """The last lines of its errors."""


class DigestOutcome(Keys):
    verdict: VerdictName | None = None
    """The verdict of the comparison after the workload, apart from crash images. It is null if there was none."""
    reason: str = ""
    """The reason for it."""
    outputs: dict[int, list[str]] = {}
    """The last output of each member that was compared. Long or similar ones are cut to the places that differ."""


class CrashFinding(Keys):
    anomaly: str = ""
    """Its class, such as ``lost-write`` or ``failed-restart``."""
    reason: str = ""
    """What went wrong."""
    state: str = ""
    """The mildest state that shows it: ``kill``, ``ext4``, ``ext4-later``, ``reordered`` or ``posix``."""
    node: int = 0
    """In a cluster, the broken member. It is 0 if the history is wrong, or if the cluster fails as a whole."""
    place_node: int = 0
    """In a cluster, the member whose file call gave the image. It need not be the broken one. ``calls``, ``last_call``
    and ``next_call`` are its calls."""
    calls_by_node: dict[int, list[str]] = {}
    """In a cluster, the last file calls of each member."""
    down: list[int] = []
    """In a cluster, the members that were already down when the image was taken."""
    calls: list[str] = []
    """The last file calls of the thread that led to it, and of others on its files. Paths are relative."""
    last_call: str = ""
    """The last of them, without its number of repetitions."""
    next_call: str = ""
    """The next call of that thread or on that file, or empty."""
    places: int = 0
    """The number of places at which it was seen."""
    start_fault: str = ""
    """If a fault hit ``next_call`` during a start, ``kill`` or the error, such as ``EIO``. The image is then what that
    start has left, ``lost`` says what it has changed, and its output is in ``faulty-start.log``."""
    action: str = ""
    """The last action that had begun when the image was taken, or empty. It need not be the cause."""
    is_during_action: bool = False
    """Whether that action was still running."""
    lost: str = ""
    """What the power loss has discarded, or empty after a kill."""
    lost_files: list[str] = []
    """The same as a list. In a cluster, each item begins with its member, as in ``node 2: ``."""
    lost_summary: str = ""
    """The same without sizes."""
    contradiction: list[str] = []
    """One line for each call that proves it, if the node has served."""
    folder: str = ""
    """The subfolder of the run with the image ``data``, its ``history.jsonl`` and the recovery's ``node.log``.
    A cluster has ``data/1``, ``node1.log`` and so on. It is empty if the image could not be saved."""
    start: str = ""
    """The shell command that starts the node, or the whole cluster, on a copy of that image."""
    start_note: str = ""
    """What that command does and needs."""
    check_output: list[str] = []
    """If ``check`` has failed on the image, its status and output."""
    digests: dict[int, list[str]] = {}
    """If the members have disagreed on the image, what ``digest`` printed for each."""
    cannot: str = ""
    """In a ``failed-restart``, what the node cannot do: ``restart``, ``rejoin``, ``read its data`` or ``write``."""
    error: str = ""
    """In a ``failed-restart``, the node's error."""
    log: list[str] = []
    """In a ``failed-restart``, the last lines of its ``node.log``, or of the broken member's log."""

    @property
    def is_of_cluster(self) -> bool:
        return bool(self.node or self.place_node or self.calls_by_node)

    @property
    def violation(self) -> CrashImage:
        return CrashImage(
            anomaly=self.anomaly,
            node=self.node or None,
            place_node=self.place_node if self.is_of_cluster else None,
            state=self.state,
            last_call=self.last_call,
            next_call=self.next_call,
            lost_summary=self.lost_summary,
            cannot=self.cannot,
            reason=self.reason,
            start_fault=self.start_fault,
            action=self.action,
            is_during_action=self.is_during_action,
        )


class StartFaults(Keys):
    kinds: int = 0
    """The number of kinds of file calls that the fault could hit."""
    injected: int = 0
    """Those that it has hit, with a verdict. For the others, the time ended, or the call did not come again."""
    calls: int = 0
    """How many calls of those kinds it has hit, each in a start of its own."""


class CrashOutcome(Keys):
    nodes: int = 1
    """The number of nodes whose files are in each image."""
    states: list[str] = []
    """The states that the search tries at each place. It is empty with only ``start-errors``."""
    places: int = 0
    """The number of distinct places in the node's file calls."""
    unsteady: int = 0
    """Those that gave no image, because the files kept changing."""
    checked: int = 0
    """Those that passed in every state, or failed in one."""
    visits: int = 0
    """How many visits of those places were tried, in at least one state."""
    starts: int = 0
    """How often the node was started on an image."""
    call_kinds: list[str] = []
    """The distinct file calls after which an image was taken, rarest first. ``#`` is the varying part of a name."""
    rare_calls: list[str] = []
    """In a cluster, those among them that ran only a few times, rarest first."""
    missed_updates: int = 0
    """In a cluster, the most acknowledged updates that one member missed while it was down."""
    start_kills: Annotated[StartFaults | None, OPTIONAL] = None
    """The kills before the changes that a recovery makes. It is missing for a cluster, and without ``crash-images``."""
    start_errors: Annotated[StartFaults | None, OPTIONAL] = None
    """The failed calls of ``start-errors``. It is missing without that fault."""
    findings: list[CrashFinding] = []
    """The distinct findings, those of a kill first."""


class SystemKeys(Keys):
    """A run with ``--system`` has the first three keys, and the others where they apply."""

    system: SystemDescription | None = None
    """The system under test."""
    has_leader: bool = True
    """Whether it has a leader."""
    pinned_writers: int = Field(default=0, ge=0)
    """The number of extra writers on each node, which stay there. A run with ``--state-machine`` has this key too."""
    node_names: dict[int, str] = {}
    """With tiers, the name of each of their nodes, by the number that it has in other keys."""
    restarts: dict[str, int] = {}
    """How often each node with ``restart`` exited by itself, by host name."""
    adapter: SmokeTest | None = None
    """The outcome of a smoke test, which is a single run without faults."""
    failed_control: str = ""
    """If one client alone violated the model, so that the run ended before its faults, a sentence on the causes."""
    crash_images: CrashOutcome | None = None
    """The outcome of ``--faults crash-images`` and ``start-errors``."""
    protocol: ProtocolOutcome | None = None
    """The check of the logged steps, if the service's file has this key."""
    check: CheckOutcome | None = None
    """The outcome of the command ``check``, if the service's file has this key."""
    digest: DigestOutcome | None = None
    """The comparison of the members by ``digest``, if the service's file has this key."""
    lost: str = ""
    """In an invalid history, a sentence about the acknowledged writes that are missing, or empty."""
    faults_at_loss: list[str] = []
    """The faults that may have erased those writes."""
    contradiction: list[str] = []
    """One line for each call of ``core``, or of a failed control."""
    guarantee: str = ""
    """What was checked, if not linearizability."""
    cycle: list[Dependency] = []
    """The dependencies among the transactions of ``core``, each as source, target, kind and sentence."""
    cases: list[Case] = []
    """If the cycle depends on the order of some writes, each assumption with its cycle."""
    labels: dict[int, str] = {}
    """The steps of each transaction in ``core`` that are involved, by index."""
    examples: list[Example] = []
    """One occurrence of each further class of anomaly. Any run can have this key."""
    warnings: list[str] = []
    """Suspicions that do not change the verdict. Any run with power loss has this key."""
    coded_warnings: list[Annotated[Suspicion, *CODED]] = []
    """The same warnings in the same order, each with its [code and fields](#warnings)."""


class UnjudgedFile(Keys):
    node: int
    """The node that wrote it."""
    path: str
    """Its path."""
    reason: str
    """Why it was not rolled back."""
    could_hide_loss: bool
    """Whether it may hold data, which makes the run unknown."""


class PowerLossKeys(Keys):
    """A run with ``--lose-unsynced`` or the fault ``power-loss`` has these keys."""

    unsynced_writes_lost: int = 0
    """The pages and names that power losses rolled back."""
    power_losses_during_sync: int = 0
    """The power losses that interrupted a sync."""
    files_lost: list[str] = []
    """Up to five files that lost changes, relative to ``nodes/N/``. Those that lost data come first."""
    beyond_ext4: list[str] | None = None
    """Up to five paths of which ext4 would have kept more."""
    startup_names_lost: list[str] = []
    """Up to five paths that lost a name or content from a node's first start."""
    unjudged_files: list[UnjudgedFile] = []
    """The written files that a power loss could not roll back."""


class PhaseOutcome(Keys):
    name: str
    """The operator's task."""
    begin_s: float
    """When it began, since the start of the run."""
    duration_s: float
    """How long it took."""
    passed: bool
    """Whether it succeeded, and writes went on meanwhile."""
    why: str = ""
    """The reason for a failure."""
    longest_write_gap_s: float = 0.0
    """The longest time without a successful write."""
    facts: dict[str, Any] = {}
    """What the task measured."""


class BulkData(Keys):
    bytes: int
    """The text that was written to enlarge the snapshot."""
    messages: int
    """The number of its messages."""
    audited: int
    """Those that were read back."""


class ScenarioKeys(Keys):
    """``harness day`` has the first three keys, and a run with ``--state-machine`` the last."""

    phases: list[PhaseOutcome] | None = None
    """The phases that began."""
    filled: BulkData | None = None
    """The bulk data."""
    day_passed: bool = False
    """Whether all phases ran and passed."""
    programs_killed: int = 0
    """How many processes of the state machine were killed."""


class ResultKeys(ReportKeys, ScenarioKeys, PowerLossKeys, SystemKeys, CommonKeys):
    """All keys together."""
