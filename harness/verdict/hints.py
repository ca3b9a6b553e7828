"""The hints beside a verdict. Their codes and fields are public; their sentences are not."""

from collections import Counter
from typing import ClassVar

from linearizability.report.headline import MAX_FAULTS_LISTED
from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import sentence
from telegraft.harness.cluster.topology import FRONT
from telegraft.harness.verdict.remarks import Command, Hint

ROUTES_LISTED = 12


def tier_label(tier: str) -> str:
    """Return what a sentence and ``verdict.json`` call a tier. The first one has no name in the user's file."""
    return "the top-level nodes" if tier == FRONT else tier


class MachineBusy(Hint, code="machine-busy"):
    """Other load slowed the run down by the factor ``slowdown``. On an idle machine, an unknown run may be valid."""

    slowdown: float
    detail: str


class RateLimited(Hint, code="rate-limited"):
    """The harness, and not the system, limited the rate of operations."""

    detail: str


class FaultsNotTried(Hint, code="faults-not-tried"):
    """The valid verdict does not cover these families."""

    families: list[str]

    def sentence(self, command: Command) -> str:
        text = f"Faults that were not tried: {', '.join(self.families)}."
        if advice := self.advice(command):
            text += f" A missing fsync shows only in a power loss, which `all` omits; {advice}."
        return text

    def advice(self, command: Command) -> str:
        """Say how to try a power loss, if that is among the families."""
        return f"use --faults all,power-loss{command.redirect('--faults')}" if "power-loss" in self.families else ""


class FaultsLeftOut(Hint):
    """Faults that a valid verdict names, because it does not cover them although their family was tested."""

    faults: list[str]

    def sentence(self, command: Command) -> str:
        advice = f"unless a fault note says why, use a longer --duration{command.redirect('--duration')}"
        return f"left out: {', '.join(self.faults)} ({advice})"


class TierFaultsLeftOut(FaultsLeftOut, code="tier-faults-left-out"):
    """These kills of a tier, outages, or losses of replies between tiers did not fit into the run or tested nothing."""


class PowerLossesLeftOut(FaultsLeftOut, code="power-losses-left-out"):
    """No power loss came before the journal's timer, or none after it. ``faults`` says which bug could not show."""

    def sentence(self, command: Command) -> str:
        if command.has_schedule:
            return f"left out: {', '.join(self.faults)} (see `after_timer` in `telegraft manual reference/schedules`)"
        return super().sentence(command)


class CoverMore(Hint, code="cover-more"):
    """One valid run of a system covers few faults."""

    def sentence(self, command: Command) -> str:
        return f"Try other seeds or a longer --duration{command.redirect('--seed', '--duration')} to cover more faults."


class FurtherSearch(Hint):
    """A ``command`` that may find what a valid run has missed."""

    command: str

    purpose: ClassVar[str]

    def sentence(self, command: Command) -> str:
        return f"{self.purpose}, run `{self.command}`."


class TryCrashImages(FurtherSearch, code="try-crash-images"):
    """A valid run has crashed the nodes at few moments, if any. ``command`` tries every place where they write."""

    purpose = "To try a crash at every place where a node writes"


class TryDoubleRequest(FurtherSearch, code="try-double-request"):
    """The calls of a valid run's ``load`` need never have sent the same request at once. ``command`` makes them."""

    purpose = "To try requests that arrive twice, as after a double click"


class RequestsDoubled(Hint, code="requests-doubled"):
    """``statuses`` counts the copies of ``double-request`` by route and by response. ``*`` stands for an id."""

    statuses: dict[str, dict[str, int]]

    def plus(self, other: RequestsDoubled) -> RequestsDoubled:
        totals = {route: Counter(statuses) for route, statuses in self.statuses.items()}
        for route, statuses in other.statuses.items():
            totals.setdefault(route, Counter()).update(statuses)
        return RequestsDoubled(statuses={route: dict(sorted(total.items())) for route, total in totals.items()})

    @property
    def lines(self) -> list[str]:
        """One for each route, up to a limit."""
        lines = []
        for route, statuses in self.statuses.items():
            responses = ", ".join(f"{times:,} got {status}" for status, times in statuses.items())
            copies = sum(statuses.values())
            lines.append(f"{route}: {copies:,} ({responses})" if copies else f"{route}: none")
        if len(lines) > ROUTES_LISTED:
            lines[ROUTES_LISTED:] = [f"and {len(lines) - ROUTES_LISTED} more"]
        return lines

    def sentence(self, command: Command) -> str:
        return f"The copies that the harness sent, by route: {'; '.join(self.lines)}."


class DoublingSuspected(Hint, code="doubling-suspected"):
    """``check`` failed after ``double-request`` had begun. Of the ``copies`` since it last passed, ``requests`` has the
    likeliest causes."""

    copies: int
    requests: list[str]

    def sentence(self, command: Command) -> str:
        doubled = "Before that, the harness had sent some requests twice."
        if self.requests:
            including = ", among them" if self.copies > len(self.requests) else ":"
            since = f"Since `check` last passed, the harness had sent {plural(self.copies, 'request')} twice"
            doubled = f"{since}{including} {', '.join(self.requests)}."
        return (
            f"{doubled} A correct application may store two records for two requests, so this is a bug only if "
            "yours promises what `check` demands."
        )


class FaultsEndedEarly(Hint, code="faults-ended-early"):
    """``--fail-fast`` ended the workload at a violation, and so ``left_out`` some of the ``planned`` faults."""

    planned: int
    left_out: int

    def sentence(self, command: Command) -> str:
        faults = f", and left out {self.left_out:,} of {plural(self.planned, 'fault')}" if self.left_out else ""
        return f"The run ended at its first violation{faults}, so there may be further bugs."


class SearchEndedEarly(Hint, code="search-ended-early"):
    """``--fail-fast`` ended ``crash-images`` or ``start-errors`` at the first finding."""

    template = "The search ended at its first finding, so there may be further bugs."


class TimeEnded(Hint, code="time-ended"):
    """The run ended its faults early, to meet the ``--minutes`` of its campaign."""

    template = "The campaign's time ended, so the run left out its last faults."


class TryAgain(Hint, code="try-again"):
    """Another seed or a longer run may observe the missing event. This is only the ``advice`` of ``too-few``."""

    def sentence(self, command: Command) -> str:
        return f"try another seed or a longer --duration{command.redirect('--seed', '--duration')}"


class RunLonger(Hint, code="run-longer"):
    """The system or the clients were too slow for this run. This is only the ``advice`` of ``too-few``."""

    def sentence(self, command: Command) -> str:
        return (
            f"use a longer --duration, or a higher --rate if you have set it{command.redirect('--duration', '--rate')}"
        )


class ProcessingStopped(Hint, code="processing-stopped"):
    """None of the last ``adds`` arrived. ``at_s`` is when the work stopped, or null if no add ever arrived.

    ``faults`` were active then, or came last. ``logs`` names the files of the ``tiers`` that add or process the jobs.
    """

    at_s: float | None
    adds: int
    faults: list[str]
    tiers: list[str]
    logs: list[str]

    @property
    def title(self) -> str:
        return "processing never began" if self.at_s is None else "processing stopped"

    @property
    def suspects(self) -> str:
        return " and ".join(map(tier_label, self.tiers))

    @property
    def claim(self) -> str:
        when = "" if self.at_s is None else f" at about {self.at_s:.1f} s"
        cause = f", after: {'; '.join(self.faults)}" if self.faults else ""
        if len(self.faults) > MAX_FAULTS_LISTED:
            cause = f", in a time with {len(self.faults)} faults"
        return f"{self.title}{when}{cause}"

    @property
    def explanation(self) -> str:
        return (
            f"None of the last {self.adds:,} acknowledged adds arrived within `patience_s`. "
            f"Read the logs of {self.suspects} ({', '.join(self.logs)})"
        )

    def sentence(self, command: Command) -> str:
        return f"{self.claim}. {self.explanation}"


class JobsNotArrived(Hint, code="jobs-not-arrived"):
    """No read ever showed the missing adds. ``logs`` names the files of the nodes that add or process them."""

    patience_s: float
    logs: list[str]

    @property
    def title(self) -> str:
        return "acknowledged jobs did not arrive"

    @property
    def claim(self) -> str:
        return f"the missing jobs had not arrived within `patience_s` ({self.patience_s:g} s)"

    @property
    def explanation(self) -> str:
        return (
            "They may be lost, or may wait in the queue until a lease expires; to tell which, make the lease shorter "
            "than `patience_s`"
        )

    def sentence(self, command: Command) -> str:
        return f"{sentence(self.claim)} {self.explanation}"


class SyncSuspected(Hint, code="sync-suspected"):
    """Power losses were the only crashes at the time of the violation, and discarded unsynced writes. The fields say
    what else to suspect."""

    was_during_sync: bool
    has_failed_syncs: bool

    def sentence(self, command: Command) -> str:
        causes = ["a missing fsync"]
        if self.was_during_sync:
            causes.insert(0, "a reply that was sent before its fsync returned")
        if self.has_failed_syncs:
            causes.insert(0, "an ignored fsync error")
        return f"Power loss discarded unsynced writes in this run, so the cause may be {', or '.join(causes)}."


class StartupNamesLost(Hint, code="startup-names-lost"):
    """The violation may be due to names or contents from a node's first start that were never synced."""

    paths: list[str]

    def sentence(self, command: Command) -> str:
        return (
            f"Names or contents from the first start were never synced, and were lost: {', '.join(self.paths)}. "
            "That may be the cause. To look past it, set `keeps_startup_names`."
        )


class FilesLost(Hint, code="files-lost"):
    """A power loss discarded changes to ``files``. On ext4, those to ``beyond_ext4`` would have been kept."""

    files: list[str]
    beyond_ext4: list[str]

    def sentence(self, command: Command) -> str:
        lost = f"Unsynced changes were lost in {', '.join(self.files)}. " if self.files else ""
        if not self.beyond_ext4:
            return f"{lost}Everything that was discarded can also be lost on ext4."
        return (
            f"{lost}This finding may need more than ext4 would lose: it would have kept changes to "
            f"{', '.join(self.beyond_ext4)}, although fsync(2) does not promise that. To find out, add --file-system "
            "ext4 to `harness run`."
        )


class AdapterWorks(Hint, code="adapter-works"):
    """In a smoke test, operations succeeded through every node."""

    template = "Operations succeeded through every node: {detail}"
    detail: str


class NoLeaderFound(Hint, code="no-leader-found"):
    """In a smoke test, the adapter never named a leader."""

    template = "{detail}. If your service has no leader, set `has_leader` to false"
    detail: str


class AdapterSuspected(Hint, code="adapter-suspected"):
    """A smoke test is invalid although it has no faults, so the adapter may be at fault."""

    is_toml_file: bool = False

    def sentence(self, command: Command) -> str:
        client = "the client or [http]" if self.is_toml_file else "`ask`"
        return f"No fault was injected, so first check that {client} returns the service's actual reply"
