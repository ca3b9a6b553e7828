"""Everything that makes a run invalid: one class for each kind of violation, and their ranking.

A run is invalid if its history is, or if it finds one of these, unless a mistake in the set-up explains that. A
``Loss`` only describes an invalid history. The codes and fields are public, unlike the words.

A violation keeps what it quotes, such as a node's error, in fields. Each output asks it for the words that it needs.
"""

from collections.abc import Iterable, Sequence

from pydantic import Field

from linearizability.report import headline
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.hints import JobsNotArrived, ProcessingStopped
from telegraft.harness.verdict.remarks import NO_COMMAND, Advice, Command, Doubt, Remark

DIGEST_MISMATCH = "digest-mismatch"
FAILED_CHECK = "failed-check"
FAILED_RESTART = "failed-restart"
IMPOSSIBLE_STEP = "impossible-step"
LOST_WRITE = "lost-write"
NON_DURABLE_READ = "non-durable-read"
NOT_DETERMINISTIC = "not-deterministic"
REFUSING_MEMBER = "refusing-member"
TWO_LEADERS = "election-safety"

# The anomalies of an ``OtherViolation``, which the checks of the chat find outside its history.
AUTHENTICATION_BYPASS = "authentication-bypass"  # a request succeeded with a revoked session, or without a token
READ_AFTER_DELETION = "read-after-deletion"  # a node still showed a deleted chat or a closed account
WRONG_DELIVERY = "wrong-delivery"  # a subscriber missed a message, or got one twice, out of order or without the right
WRONG_RESPONSE = "wrong-response"  # a visitor's plain HTTP request got a wrong status or header
DIVERGED_REPLICA = "diverged-replica"  # a node with intact files found that its state differed from the others'
KEPT_BYTES = "kept-bytes"  # a database still had the bytes of a deleted file
FAILED_AUDIT = "failed-audit"  # the bulk messages of the scripted day were not read back as written

REJOIN = "rejoin"
"""What a member that stays up, but never serves again, cannot do."""

OPERATIONS_NAMED = 4


def sentences(*parts: str) -> str:
    return ". ".join(filter(None, parts))


class Violation(Remark):
    """Every violation has these fields, which are empty or null where they are not known."""

    anomaly: str = ""
    """Its name in ``violations``, which for most kinds is the code."""
    operations: list[int] = Field(default_factory=list)
    """The indices in ``history.jsonl`` of the calls that prove it."""
    key: str = ""
    """The key of those calls."""
    node: int | None = None
    """The node that showed it."""
    since_s: float | None = None
    """The last time at which all was seen to be well, by the clock of the history."""
    at_s: float | None = None
    """The time at which it showed."""
    evidence: list[str] = Field(default_factory=list)
    """The requests, logged steps or output that show it."""
    faults: list[str] = Field(default_factory=list)
    """The faults at that time. They need not be its cause."""

    fault_context: str = Field(default="", exclude=True)  # the result has this sentence for its first violation
    follows_fault: bool = Field(default=False, exclude=True)  # a fault had started when all was last seen to be well

    def model_post_init(self, context: object) -> None:
        if "anomaly" not in self.model_fields_set:
            self.__dict__["anomaly"] = self.code  # the model is frozen

    @property
    def violation_class(self) -> str:
        return self.anomaly

    @property
    def title(self) -> str:
        """Its lower-case name."""
        return headline.title(self.anomaly)

    @property
    def claim(self) -> str:
        """One sentence that says what is wrong."""
        return self.template.format_map(dict(self))

    @property
    def explanation(self) -> str:
        """The sentences that follow the claim, if any."""
        return ""

    @property
    def summary(self) -> str:
        """What a report says below the title."""
        return sentences(self.claim, self.explanation)

    @property
    def place(self) -> str:
        """A phrase such as "in operations #3 and #7 of key a", or "" if the claim says where it is."""
        return ""

    @property
    def opening(self) -> list[str]:
        """The first lines of the terminal's summary. The first has the title, and is one sentence."""
        return [f"{self.title}: {self.claim}", self.explanation]

    def sentence(self, command: Command) -> str:
        return self.summary

    def undecided(self) -> Doubt:
        """Return the doubt that takes its place if a mistake in the set-up explains it."""
        return doubts.CheckIncomplete(detail=f"the set-up may explain this: {self.summary}")


class InvalidHistory(Violation, code="invalid-history"):
    """The replies violate the model. ``brief`` is the first sentence of its ``reason``, and ``details`` explains it."""

    reason: str
    brief: str
    details: str

    @property
    def claim(self) -> str:
        return self.brief

    @property
    def explanation(self) -> str:
        return "" if self.operations else self.details  # those follow the list of the operations

    @property
    def whole(self) -> str:
        return sentences(self.brief, self.details)

    @property
    def names_operations(self) -> bool:
        """Whether ``place`` lists all of them."""
        return 0 < len(self.operations) <= OPERATIONS_NAMED

    @property
    def place(self) -> str:
        if not self.operations:
            return ""
        *others, last = (f"#{index}" for index in self.operations)
        if not others:
            operations = f"operation {last}"
        elif self.names_operations:
            operations = f"operations {', '.join(others)} and {last}"
        else:
            operations = f"{len(self.operations):,} operations from #{min(self.operations)} to #{max(self.operations)}"
        return f"in {operations} of key {self.key}" if self.key else f"in {operations}"

    @property
    def opening(self) -> list[str]:
        if not self.operations:
            return super().opening
        if self.anomaly == headline.UNCLASSIFIED:  # whose title would not say what happened
            return [f"{self.brief} ({self.place})"]
        return [f"{self.title} {self.place}", self.brief]

    def sentence(self, command: Command) -> str:
        return self.reason


class Loss(Violation, code="loss"):
    """The updates that an invalid history lacks, as a sentence that a saved run has stored."""

    detail: str = ""
    is_first: bool = Field(default=True, exclude=True)  # whether that is the history's earliest violation


class LostWrites(Loss, code="lost-writes"):
    """Final reads lack ``missing`` of the ``acknowledged`` updates. ``node`` acknowledged ``together`` of them between
    the two times of ``span_s``. ``detail`` says how long the run waited for them, and whether some nodes have them.
    Any of the ``faults`` may have erased them: they were acknowledged ``during`` some, and ``before`` the others.
    ``operations`` has only the first missing update, and the violation that follows has the proof."""

    missing: int
    acknowledged: int
    operation: str
    together: int
    span_s: list[float]
    during: list[str] = Field(default_factory=list)
    before: list[str] = Field(default_factory=list)

    @property
    def claim(self) -> str:
        verb = "is" if self.missing == 1 else "are"
        count = f"{self.missing:,} of {self.acknowledged:,} acknowledged {self.operation}s {verb} missing"
        detail = f" {self.detail}" if self.detail else ""
        return f"{count}{detail}; {self._acknowledgment}{self._faults}"

    @property
    def _acknowledgment(self) -> str:
        who = node_name(self.node)
        first_s, last_s = self.span_s
        if self.together == 1:
            return f"{'it' if self.missing == 1 else 'one'} was acknowledged by {who} at {first_s:.1f} s"
        share = "all" if self.together == self.missing else f"{self.together:,}"
        return f"{share} of them were acknowledged by {who} between {first_s:.1f} and {last_s:.1f} s"

    @property
    def _faults(self) -> str:
        if len(self.faults) > headline.MAX_FAULTS_LISTED:
            interval = f"between {self.since_s:.1f} and {self.at_s:.1f} s"
            return f", and any of {len(self.faults)} faults {interval} may be the cause"
        during = f", during: {'; '.join(self.during)}" if self.during else ""
        before = "before one of" if len(self.before) > 1 else "before"
        return f"{during}, {before}: {'; '.join(self.before)}" if self.before else during


def node_name(node: int | None) -> str:
    return "an unknown node" if node is None else f"node {node}"


class MissingJobs(Loss, code="missing-jobs"):
    """Adds to an application with workers did not arrive. ``fate`` is the hint that says how, and ``detail`` counts
    them or names others that are gone."""

    fate: Advice

    @property
    def hint(self) -> ProcessingStopped | JobsNotArrived:
        assert isinstance(self.fate, ProcessingStopped | JobsNotArrived)
        return self.fate

    @property
    def has_stopped(self) -> bool:
        return isinstance(self.fate, ProcessingStopped)

    @property
    def title(self) -> str:
        return self.hint.title

    @property
    def claim(self) -> str:
        return self.hint.claim if self.has_stopped or not self.detail else self.detail

    @property
    def explanation(self) -> str:
        if self.has_stopped:
            gone = f"Adds that a read had shown are gone too: {self.detail}" if self.detail else ""
            return sentences(self.hint.explanation, gone)
        return self.hint.sentence(NO_COMMAND) if self.detail else self.hint.explanation

    @property
    def opening(self) -> list[str]:
        return [self.claim, self.explanation] if self.has_stopped else super().opening  # that claim has the title


class FailedCheck(Violation, code=FAILED_CHECK):
    """The command ``check`` did not pass. ``detail`` says when, and quotes its output."""

    detail: str

    @property
    def opening(self) -> list[str]:
        when = "" if self.at_s is None else f" at {self.at_s:.1f} s"
        return [f"{self.title}{when}: {self.claim}"]

    @property
    def excused(self) -> str:
        return f"a data file that nodes or runs share may explain that {self.detail}"

    def undecided(self) -> Doubt:
        return doubts.CheckUndecided(detail=self.excused)


class DigestMismatch(Violation, code=DIGEST_MISMATCH):
    """After the faults, the command ``digest`` kept printing different ``outputs``, which has the lines of each member.
    ``detail`` quotes them. ``node`` is the member that differs from all others, if those agree."""

    detail: str
    outputs: dict[int, list[str]]

    @property
    def claim(self) -> str:
        return f"the members disagree on `digest`: {self.detail}"

    @property
    def opening(self) -> list[str]:
        return [f"{self.title}: {self.detail}"]

    @property
    def excused(self) -> str:
        return f"a data file that nodes or runs share may explain that {self.detail}"

    def undecided(self) -> Doubt:
        return doubts.DigestUndecided(detail=self.excused)


class ImpossibleStep(Violation, code=IMPOSSIBLE_STEP):
    """The model that ``protocol`` names does not allow a logged step. ``detail`` begins with its line."""

    detail: str

    @property
    def opening(self) -> list[str]:
        return [f"{self.title} {self.claim}"]

    @property
    def excused(self) -> str:
        return f"the set-up may explain the step {self.detail}"

    def undecided(self) -> Doubt:
        return doubts.StepsUndecided(detail="\n  ".join([self.excused, *self.evidence]))


class ReplicasDiffer(Violation, code=NOT_DETERMINISTIC):
    """The replicas of a state machine reached different states."""

    detail: str

    @property
    def explanation(self) -> str:
        return "The program is not deterministic"

    def sentence(self, command: Command) -> str:
        return self.detail


class OtherViolation(Violation, code="violation"):
    """Any other violation, such as one that a side check of the chat has found."""

    detail: str

    @property
    def violation_class(self) -> str:
        is_ours = self.anomaly in (FAILED_CHECK, FAILED_RESTART, IMPOSSIBLE_STEP, NOT_DETERMINISTIC, TWO_LEADERS)
        return self.anomaly if is_ours else ""

    @property
    def title(self) -> str:
        """Only the text says which kind of crash a failed restart has followed."""
        return "a node cannot restart" if self.anomaly == FAILED_RESTART else super().title

    @property
    def opening(self) -> list[str]:
        return [self.claim] if self.anomaly == FAILED_RESTART else super().opening


class CrashImage(Violation, code="crash-image"):
    """The first finding of ``crash_images`` with this anomaly. Its fields are described there. ``place_node`` is null
    unless the image is of a cluster."""

    state: str
    last_call: str
    next_call: str
    lost_summary: str
    cannot: str
    reason: str
    start_fault: str = ""
    place_node: int | None = None
    action: str = ""
    is_during_action: bool = False

    @property
    def is_of_cluster(self) -> bool:
        return self.place_node is not None

    @property
    def has_failed_call(self) -> bool:
        return self.start_fault not in ("", "kill")

    @property
    def _crash(self) -> str:
        if self.start_fault:
            return f"{'a failed call' if self.has_failed_call else 'a kill'} during a start"
        if self.is_of_cluster:
            return "a kill of all nodes" if self.state == "kill" else "a power loss on all nodes"
        return "a kill" if self.state == "kill" else "a power loss"

    @property
    def crash_text(self) -> str:
        """What struck, and when."""
        return f"{self._crash} {self.moment}"

    @property
    def moment(self) -> str:
        """When the crash struck, as a phrase."""
        if not self.action:
            return self._among_calls
        return f"{self._among_calls}, {self.action_moment}" if self.next_call else self.action_moment

    @property
    def action_moment(self) -> str:
        return f"{'during' if self.is_during_action else 'after'} the action {self.action}" if self.action else ""

    @property
    def _among_calls(self) -> str:
        if self.has_failed_call:
            return f"({self.start_fault} in `{self.next_call}`)"
        if self.place_node and self.next_call:
            return f"while node {self.place_node} was {self._position}"
        if self.place_node and self.last_call:  # a cluster also has images at the return of a call
            return f"when the last file call of node {self.place_node} was `{self.last_call}`"
        return self._position if self.next_call else "at the end of the workload"

    @property
    def _position(self) -> str:
        if not self.last_call:
            return f"before `{self.next_call}`"
        if self.last_call == self.next_call:
            return f"between two calls of `{self.last_call}`"
        return f"between `{self.last_call}` and `{self.next_call}`"

    @property
    def title(self) -> str:
        if self.anomaly == FAILED_RESTART:
            return f"{self._broken} cannot {self.cannot or 'recover'} after {self._crash}"
        where = f" on node {self.node}" if self.node else ""
        return f"{super().title}{where} after {self._crash}"

    @property
    def _broken(self) -> str:
        if not self.is_of_cluster:
            return "the node"
        return f"node {self.node}" if self.node else "the cluster"

    @property
    def claim(self) -> str:
        lost = f" ({self.lost_summary})" if self.lost_summary else ""
        return f"after {self.crash_text}{lost}, {self.reason}"

    @property
    def opening(self) -> list[str]:
        """The cause of a power loss's damage is a missing sync, which may be long before the last calls."""
        lead = f"{self.title}: {self.lost_summary}" if self.lost_summary else f"{self.title} {self.moment}"
        return [lead, self.reason]

    def undecided(self) -> Doubt:
        return doubts.ImagesUndecided(detail=f"the set-up may explain this: {self.claim}")


class TwoLeaders(Violation, code=TWO_LEADERS):
    """The ``nodes`` led the same ``term``."""

    term: int
    nodes: list[int]

    @property
    def claim(self) -> str:
        return f"nodes {' and '.join(map(str, self.nodes))} both led term {self.term}"


class FailedRestart(Violation, code=FAILED_RESTART):
    """After a crash, the node with the ``name`` gives this ``error``. ``cannot`` is ``restart``, ``read its data``,
    ``write`` or ``rejoin``, and ``lost`` names what a power loss has discarded. For ``rejoin``, the ``error`` is a line
    of its log or empty, and ``answer`` is the error that a client gets. ``stop`` says what took the node down last, if
    that was an action or a graceful restart."""

    name: str
    cannot: str
    lost: str
    error: str
    answer: str = ""
    stop: str = ""

    @property
    def title(self) -> str:
        verb = REJOIN if self.cannot == REJOIN else "restart"
        return f"a node cannot {verb} after {'a power loss' if self.lost else self.stop or 'a kill'}"

    @property
    def claim(self) -> str:
        crash = f"a power loss: {self.lost}" if self.lost else self.stop or "kill -9"
        return f"{self.name} cannot {self.cannot} after {crash}"

    @property
    def explanation(self) -> str:
        if self.cannot != REJOIN:
            return f"Its error: {self.error}"
        return sentences(
            "While its peers serve, it stays up without serving or making progress, even after another restart",
            self.answer and f"A client gets: {self.answer}",
            self.error and f"Its log: {self.error}",
        )

    @property
    def opening(self) -> list[str]:
        return [self.claim, self.explanation]


class RefusingMember(Violation, code=REFUSING_MEMBER):
    """The member with the ``name`` served before the faults. After they had healed, it gave its clients the error
    ``answer`` for all of ``patience_s``, without a sign of progress, while its peers served. ``error`` is a line of its
    log or empty, and ``is_cured`` says whether it served again after a restart."""

    name: str
    patience_s: float
    answer: str
    error: str
    is_cured: bool

    @property
    def title(self) -> str:
        return "a member refuses its clients"

    @property
    def claim(self) -> str:
        return f"{self.name} still refuses its clients {self.patience_s:g} s after the faults, while its peers serve"

    @property
    def explanation(self) -> str:
        return sentences(
            f"It makes no progress {'until it is restarted' if self.is_cured else 'even after a restart'}",
            f"A client gets: {self.answer}",
            self.error and f"Its log: {self.error}",
        )

    @property
    def opening(self) -> list[str]:
        return [self.claim, self.explanation]


RANKS: Sequence[type[Violation]] = (
    Loss,
    InvalidHistory,
    FailedCheck,
    DigestMismatch,
    ImpossibleStep,
    Violation,  # stands for all other kinds, which keep their order
    CrashImage,
    TwoLeaders,
    FailedRestart,
    RefusingMember,
)
"""The first violation leads the verdict. What clients saw comes before what only the harness saw."""


def ranked(violations: Iterable[Violation]) -> list[Violation]:
    return sorted(violations, key=_rank)


def _rank(violation: Violation) -> tuple[int, int]:
    if isinstance(violation, Loss) and not violation.is_first:
        return RANKS.index(InvalidHistory), 1
    if isinstance(violation, FailedRestart):  # a node that runs but does not serve comes first
        return RANKS.index(FailedRestart), violation.cannot == "restart"
    kinds = type(violation).__mro__
    if isinstance(violation, OtherViolation):  # it has the rank of its anomaly
        kinds = (*(kind for kind in RANKS if getattr(kind, "code", "") == violation.anomaly), *kinds)
    return next(RANKS.index(kind) for kind in kinds if kind in RANKS), 0
