"""The reasons why a run without a violation is unknown. Their codes and fields are public; their sentences are not."""

from pydantic import Field

from telegraft.harness.cluster.topology import list_nodes, node_label
from telegraft.harness.message import Message, as_message, joined
from telegraft.harness.verdict.remarks import Advice, Command, Detail, Doubt, Hint


class Interrupted(Doubt, code="interrupted"):
    """A signal ended the run. ``obstacle`` says what it was waiting for, if anything."""

    obstacle: str

    def message(self, command: Command) -> Message:
        waiting = f" while it was waiting: {self.obstacle}" if self.obstacle else ""
        return as_message(f"the run was interrupted{waiting}")


class NotRecorded(Doubt, code="not-recorded"):
    """The history or another file of the run could not be written whole, for example because the disk was full."""

    template = "the run ended early, because its files could not be written: {error}"
    remedy = "Make room for the run's folder"
    error: str


class ServerNotReached(Doubt, code="server-not-reached"):
    """Kills and pauses miss the server, because the node's commands did not start it."""

    detail: Detail


class AllNodesExited(Doubt, code="all-nodes-exited"):
    """The run ended early, because no node was left."""

    template = "all nodes exited, so the run ended early: {detail}"
    detail: Detail


class NodeCrashed(Doubt, code="node-crashed"):
    """A node exited by itself, or did not shut down cleanly. ``node`` is null if it is not known."""

    node: int | None = None
    detail: Detail


class TiersUnused(Doubt, code="tiers-unused"):
    """These ``tiers`` exchanged no data with the top level, even through others."""

    tiers: list[str]

    def message(self, command: Command) -> Message:
        return joined(
            f"no traffic connects {' or '.join(self.tiers)} with the nodes that clients reach, so faults there "
            "test nothing",
            "Check that the tiers reach each other by their host names, or remove those that are not needed",
        )


class NodeUnusable(Doubt, code="node-unusable"):
    """A node or its proxy did not start."""

    detail: Detail


class FaultNotHealed(Doubt, code="fault-not-healed"):
    """A fault could not be ended, for example because its node did not come back."""

    detail: Detail


class ActionNeverSucceeded(Doubt, code="action-never-succeeded"):
    """No call of the ``action`` has succeeded. ``detail`` has its last error, and is empty if it never had one."""

    action: str
    detail: Detail

    def message(self, command: Command) -> Message:
        if not self.detail:
            return as_message(f"the action {self.action} never ran to its end")
        return as_message(f"the action {self.action} never succeeded: {self.detail}")


class NotCaughtUp(Doubt, code="not-caught-up"):
    """The members did not catch up before or after an action with ``while_down``, so the faults ended there."""

    detail: Detail


class DataRemoved(Doubt, code="data-removed"):
    """Data is missing after the ``action`` removed files of a ``node``, and no majority was known to keep a copy. That
    is always so with fewer than three members."""

    template = "data is missing, but the action {action} has removed files of node {node}, and no majority kept a copy"
    remedy = "Use at least three nodes and a `digest`, or leave out that action"
    action: str
    node: int


class SetUpIncomplete(Doubt, code="set-up-failed"):
    """The cluster did not become healthy, or could not be set up for the workload."""

    detail: Detail


class FaultNotSupported(Doubt, code="fault-unsupported"):
    """A fault cannot be injected on this machine, or into this program."""

    detail: Detail


class AdapterMistake(Doubt, code="adapter-mistake"):
    """A bug in the adapter or its workload ended the run. Errors of ``ask`` and ``set_up`` have other codes."""

    detail: Detail


class HarnessFailed(Doubt, code="harness-failed"):
    """The harness failed with an unexpected error. Its traceback is in ``file``."""

    template = "the harness failed ({error}): see {file} in the run folder"
    error: str
    file: str


class CheckIncomplete(Doubt, code="check-incomplete"):
    """A check beside that of the history, or a phase of ``harness day``, could not be completed."""

    detail: Detail


class DiskNotTracked(Doubt, code="disk-not-tracked"):
    """Syncs could not be tracked, or a power loss could not reach the nodes' data."""

    detail: Detail


class ProxiesBypassed(Doubt, code="proxies-bypassed"):
    """Link faults missed the traffic of nodes or clients."""

    detail: Detail


class DataFileShared(Doubt, code="data-file-shared"):
    """The ``nodes`` write the same data files, of which ``paths`` has a few. Link faults do not affect those."""

    paths: list[str]
    nodes: list[int]
    node_names: dict[int, str] = Field(default_factory=dict)

    @property
    def finding(self) -> str:
        return f"{list_nodes(self.nodes, self.node_names)} write the same data file: {', '.join(self.paths)}"

    def message(self, command: Command) -> Message:
        return joined(
            self.finding,
            "So faults between them have tested nothing. Give each node its own file, with a relative path or in "
            "`volumes`. List a file that holds no data in `scratch_files`",
        )


class FilesUnwatched(Doubt, code="files-unwatched"):
    """The run has faults between nodes, but could not rule out that those share their data files."""

    template = "the nodes may share their data files, so faults between them may have tested nothing: {detail}"
    detail: Detail


class OldDataPossible(Doubt, code="old-data-possible"):
    """A violation preceded all faults, but the nodes keep files outside their folders, and the keys were not new."""

    template = "data of an earlier run may have caused the violation"
    detail: Detail

    def message(self, command: Command) -> Message:
        return joined(self.template, self.detail, "List a file that holds no data in `scratch_files`")


class DataFileOfOtherRun(Doubt, code="data-file-of-other-run"):
    """Another run wrote the data files at the same time, which may explain a violation. ``paths`` has a few."""

    paths: list[str]

    def message(self, command: Command) -> Message:
        return joined(
            f"another run, such as a parallel seed, was writing the same data file: {', '.join(self.paths)}",
            "Keep each node's data in its own folder, with a relative path or in `volumes`",
        )


class SocketShared(Doubt, code="socket-shared"):
    """The node ``client`` is connected to the node ``server`` through the Unix socket ``path``."""

    path: str
    client: int
    server: int
    node_names: dict[int, str] = Field(default_factory=dict)

    def message(self, command: Command) -> Message:
        client, server = (node_label(node, self.node_names) for node in (self.client, self.server))
        return joined(
            f"{client} reaches {server} through the Unix socket {self.path}, so faults between them have tested "
            "nothing",
            "Give each node its own socket, with a relative path or in `volumes`. List one that carries no data in "
            "`scratch_files`",
        )


class NewKeyHasValue(Doubt, code="new-key-has-value"):
    """Before the workload, a read returned ``value``, in JSON, for a key that nobody can have written."""

    template = "before any write, a read of the new key {key} returned {value}"
    remedy = (
        "The client must answer null for a missing key, and use the key of each request. If only the body of a "
        "response shows that a key is missing, [http] needs to be replaced by a `client` program"
    )
    key: str
    value: str


class ExtraAnswer(Doubt, code="extra-answer"):
    """A client program wrote ``answer`` without a request, so its earlier answers may belong to other requests."""

    template = "the client wrote {answer} without a request, so its earlier answers may belong to other requests"
    remedy = "Answer each request exactly once, even if it completes after a timeout"
    answer: str


class ReplyBeyondLimit(Doubt, code="reply-beyond-limit"):
    """A reply was too large or nested too deeply to be examined, and its call counts as failed."""

    template = "a call could not be examined, because {detail}"
    remedy = "Find out why the service sent it. If it is correct, make the request return less"
    detail: Detail


class ValueWrapped(Doubt, code="value-wrapped"):
    """The reads return the written values only inside something else, such as ``value``, which is in JSON."""

    template = "reads return {value} instead of the value that was written"
    remedy = "Select it with `reply` in [http], or make the client return it alone, and with the type that it was given"
    value: str


class KeyIgnored(Doubt, code="key-ignored"):
    """Most reads return a value that was written to another key."""

    template = "most reads return the value of another key"
    remedy = "The client and the service must use the key of each request"


class AmountIgnored(Doubt, code="amount-ignored"):
    """Most reads of a counter return the number of its adds."""

    template = "reads return the number of adds instead of their sum"
    remedy = "The service must add the value of each request"


class ReadsPaged(Doubt, code="reads-paged"):
    """No read of a set or a bank returns more than ``size`` items, although there are more."""

    template = "reads return at most {size:,} items, as if they were one page"
    remedy = "`read` must return all; raise its limit"
    size: int


class ErrorTakenForNull(Doubt, code="error-taken-for-null"):
    """``null`` lists the server error ``status``, which a read had, although a missing key has another status."""

    template = "reads with the status {status} counted as finding nothing, but that is an error"
    remedy = "Remove it from `null`"
    status: int


class HostIgnored(Doubt, code="host-ignored"):
    """The client program sent nothing to any of the ``nodes``, or ``load`` left them idle."""

    nodes: list[int]

    def message(self, command: Command) -> Message:
        nodes = " or ".join(f"node {node}" for node in self.nodes)
        return joined(f"the client never connected to {nodes}", "It must use the address in its variable HOST")


class AllNodesLead(Doubt, code="leader-ambiguous"):
    """All nodes claimed to lead at once, and none ever denied it."""

    template = "every node always claimed to lead, so faults on the leader may have missed it"
    remedy = "Correct `leader`, or set `has_leader` to false"


class HealthCheckDeletes(Doubt, code="health-check-deletes"):
    """A test value was gone after each call of the health check, which is called again before the final reads."""

    template = "the health check deletes data, and it is called again before the final reads"
    remedy = "It may create a missing table, but must leave an existing one as it is"


class NeverSucceeded(Doubt, code="never-succeeded"):
    """No call of an operation succeeded. ``error`` is the most common outcome, which ``times`` of the calls had."""

    template = "no {operation} succeeded: {times:,} of {calls:,} ended with {error}; {detail}"
    operation: str
    calls: int
    times: int
    error: str
    detail: Detail


class MostCallsFailed(Doubt, code="most-calls-failed"):
    """Before the first fault, ``failed`` of the ``calls`` failed, which is more than half. ``error`` is the most common
    outcome, which ``times`` of them had."""

    template = (
        "{failed:,} of {calls:,} calls failed without any fault, so the run has tested little: {times:,} ended with "
        "{error}; {detail}"
    )
    failed: int
    calls: int
    times: int
    error: str
    detail: Detail


class OnlyErrorResponses(Doubt, code="only-error-responses"):
    """``load`` exited with 0, but every response to it was an HTTP error. ``statuses`` counts them."""

    statuses: dict[str, int]

    def message(self, command: Command) -> Message:
        counts = ", ".join(f"{times:,} with status {status}" for status, times in self.statuses.items())
        return joined(
            f"every response to `load` was an error ({counts}), so it may have tested nothing",
            "Check its routes and its login, and make it fail on an error, as curl does with -f",
        )


class NothingDoubled(Doubt, code="nothing-doubled"):
    """``double-request`` could copy no request, for example because of TLS."""

    template = "double-request copied nothing: {detail}"
    detail: Detail


class RequestsNotCopied(Doubt, code="requests-not-copied"):
    """``double-request`` copied some requests, but could not copy those in ``traffic``, such as HTTP/2."""

    traffic: list[str]

    def message(self, command: Command) -> Message:
        return joined(
            f"double-request could not copy some of what `load` sent: {'; '.join(self.traffic)}",
            "Send those requests to `port` in plain HTTP/1.1, with up to 1 MiB each, or leave them out of this run",
        )


class NoProgress(Doubt, code="no-progress"):
    """The system did not serve reads and writes again after all faults had healed."""

    template = "no progress: {detail}"
    detail: Detail


class StillCatchingUp(Doubt, code="still-catching-up"):
    """Acknowledged updates were missing after a wait of ``waited_s``, but the reads were still gaining.

    ``is_overtaken`` is present if the last update had arrived before them.
    """

    waited_s: float
    is_overtaken: bool = Field(default=False, exclude_if=lambda is_overtaken: not is_overtaken)

    def message(self, command: Command) -> Message:
        cause = (
            f"acknowledged updates were still arriving after a wait of {self.waited_s:.0f} s, so the missing ones may "
            "only be late"
        )
        if not self.is_overtaken:
            return as_message(f"{cause}; raise `patience_s`, or use a lower --rate{command.redirect('--rate')}")
        return joined(
            cause,
            "Later updates have overtaken them, so they may be waiting for a lease to expire or for a retry; shorten "
            "that delay, or raise `patience_s`",
        )


class HistoryUndecided(Doubt, code="history-undecided"):
    """The check of the history reached no verdict."""

    detail: Detail


class ViolationNotConfirmed(Doubt, code="violation-not-confirmed"):
    """``--fail-fast`` ended the faults at a violation, but the check of the whole history found none."""

    template = "the faults ended early, at a violation that the whole history does not show: {detail}"
    remedy = "Replay the run, since a replay keeps all faults"
    detail: Detail


class CheckUndecided(Doubt, code="check-undecided"):
    """``check`` failed in a way that may have an innocent cause. For example, it timed out, wrote to stderr, kept
    changing its output, printed only empty lines, or exited with another status than 0 under load."""

    template = "`check` has no verdict: {detail}"
    detail: Detail


class DigestUndecided(Doubt, code="digest-undecided"):
    """The members could not be compared after the faults. For example, ``digest`` failed, timed out, printed nothing,
    or kept changing its output."""

    template = "`digest` has no verdict: {detail}"
    detail: Detail


class DigestUnchanged(Doubt, code="digest-unchanged"):
    """``digest`` printed the same before, during and after the workload, so the members' agreement proves nothing."""

    template = "`digest` never changed its output, so it does not cover what the clients wrote"
    remedy = "Make it print the member's own copy of that data, or a hash of it"


class StepsUndecided(Doubt, code="steps-undecided"):
    """The check against ``protocol`` reached no verdict, for example on an empty or damaged log, or after a kill."""

    template = "the steps have no verdict: {detail}"
    detail: Detail


class ImagesUndecided(Doubt, code="images-undecided"):
    """Some crash images have no verdict, for example after a slow recovery, or because data lies outside them."""

    detail: Detail


class ImagesLeft(Doubt, code="images-left"):
    """The search reached its time limit after ``checked`` of the ``places``."""

    template = "the time for crash images ended after {checked:,} of {places:,} places; {detail}"
    checked: int
    places: int
    detail: Detail


class StartErrorsLeft(Doubt, code="start-errors-left"):
    """``start-errors`` has failed no call, or has reached its time limit after ``injected`` of the ``kinds``.

    ``is_out_of_time`` says which.
    """

    template = "start-errors failed only {injected:,} of {kinds:,} kinds of file calls: {detail}"
    injected: int
    kinds: int
    detail: Detail
    is_out_of_time: bool = False


class FaultsMissed(Doubt, Hint, code="faults-missed"):
    """Families did not fire, had no effect, tested nothing, or left a server running for the reason in ``unreached``.

    It is only a hint for a default family that a short run had no time for, or that hit only idle workers.
    ``has_notes`` says whether ``fault_notes`` may say more.
    """

    not_fired: list[str]
    ineffective: list[str]
    untested: list[str]
    unreached: dict[str, str]
    has_workload_begun: bool
    has_notes: bool

    def message(self, command: Command) -> Message:
        longer = f"use a longer --duration{command.redirect('--duration')}"
        cause = "see the fault notes" if self.has_notes else "target nodes down, or cluster too small"
        clauses = [
            ("did not fire", self.not_fired, longer if self.has_workload_begun else "the workload never began"),
            (
                "had no effect",
                self.ineffective,
                f"{cause}; to run without them, list the others in --faults{command.redirect('--faults')}",
            ),
            ("tested nothing", self.untested, "no update that was acknowledged before them was read afterwards"),
            *(("tested nothing", [family], reason) for family, reason in self.unreached.items()),
        ]
        texts = [f"requested faults {how}: {', '.join(names)} ({why})" for how, names, why in clauses if names]
        return as_message("; ".join(texts))


class TooFew(Doubt, code="too-few"):
    """A row of ``sanity`` is not met. ``advice`` is a doubt or a hint that explains it, or null."""

    event: str
    required: int | float
    observed: int | float
    advice: Advice | None

    def message(self, command: Command) -> Message:
        advice = f" ({self.advice.sentence(command)})" if self.advice else ""
        return as_message(f"too few {self.event}: {self.observed} of at least {self.required}{advice}")
