"""Says what one call of a file's ``check`` shows, and whether a fault can explain its failure."""

import math
import re
from dataclasses import dataclass

from linearizability.shared_output.formatting import NS_PER_S, plural, shortened
from telegraft.harness.checks.run_view import NemesisView
from telegraft.harness.faults.nemesis import RECOVERY_S
from telegraft.harness.systems.service.commands import QUOTED_CHARS, Call

NOT_EXECUTED = (126, 127)
"""The statuses with which a shell says that it could not run a program."""

UNREACHABLE = re.compile(
    r"connection ?refused|ECONNREFUSED|(could not|couldn't|can't|cannot|failed to|unable to) connect"
    r"|(connection|operation|read|error:?) timed out"
    r"|is starting up|in recovery mode|not yet accepting|is loading the dataset|too many (clients|connections)"
    r"|database is locked",
    re.IGNORECASE,
)
"""How common clients say that they never saw the data. Tiers have no health check that could tell."""

BROKEN_CONNECTION = re.compile(
    r"connection ?(reset|aborted|(is |was )?(closed|lost))|ECONNRESET|EPIPE|broken pipe|hang up|gone away|empty reply"
    r"|(closed( the)?|lost|terminating) connection|\b(status|code|error|HTTP)\W{1,3}5\d\d\b|\b5\d\d [\w ]*error",
    re.IGNORECASE,
)
"""A pool may hand out a connection from before a fault long after others work again. A server then answers with 5xx."""

QUIET_NETWORK_STATUSES = (4, 7, 8, 22, 28, 52, 56)
"""With these, ``curl -sf`` and ``wget -q`` report a broken connection or an error page, and print nothing."""


@dataclass(kw_only=True)
class CheckCall(Call):
    node: int
    began_ns: int
    ended_ns: int = 0
    usual_empty_lines: float = math.inf  # those that the command printed before the workload

    @property
    def is_silent(self) -> bool:
        """Whether it exited with 0, and printed at most white space to stdout."""
        return self.status == 0 and not self.stdout

    @property
    def has_passed(self) -> bool:
        """A pipeline exits with 0 if only its last program does, so stderr may be the only sign of a failure."""
        return self.is_silent and not self.has_empty_rows and not self.stderr.has_own_text

    @property
    def has_rows(self) -> bool:
        return self.status == 0 and bool(self.stdout)

    @property
    def has_empty_rows(self) -> bool:
        """Database clients print a row of NULL as an empty line. Some also end each result with one."""
        return self.is_silent and self.stdout.line_count > self.usual_empty_lines

    @property
    def has_answered(self) -> bool:
        """Whether its result says something about the data."""
        if self.status is None or self.status < 0 or self.status in NOT_EXECUTED:
            return False
        return bool(self.stdout) or not UNREACHABLE.search(" ".join(self.stderr.last_lines()))

    @property
    def has_lost_connection(self) -> bool:
        if not self.stdout and not self.stderr:
            return self.status in QUIET_NETWORK_STATUSES
        text = " ".join([*self.stdout.last_lines(), *self.stderr.last_lines()])
        return bool(UNREACHABLE.search(text) or BROKEN_CONNECTION.search(text))

    @property
    def complaint(self) -> str:
        """One line that continues "it"."""
        if self.has_empty_rows:
            lines = plural(self.stdout.line_count, "empty line")
            return f"printed {lines}, and {self.usual_empty_lines:g} before the workload"
        if self.is_silent:
            return f"exited with status 0 and wrote to stderr: {self.stderr.ending()}"
        if not self.stdout:
            return self.describe_failure()
        printed = f"printed: {shortened('; '.join(self.stdout.first_lines()), QUOTED_CHARS)}"
        if self.status == 0:
            return printed
        return f"{self.end} and {printed}" + (f" (stderr: {self.stderr.ending()})" if self.stderr else "")

    @property
    def advice(self) -> str:
        """How to make the command unambiguous, if this call may or may not show a violation."""
        if self.has_empty_rows:
            return "Rows of NULL look like that. Select a column that is never NULL, or print no empty lines"
        if self.is_silent:
            return "Print a violation to stdout, correct an error, and silence a harmless notice"
        return (
            "If that is a violation, let the command print it to stdout and exit with 0. If the command may fail "
            "under load, let it try again"
        )


class FaultExcuses:
    """Tells the failed calls that a fault or its recovery may have caused. It must see all calls under load, in order.

    A recovery ends for a node with its first call that passes, and that began at least ``RECOVERY_S`` after the last
    fault. It lasts at most ``patience_s``. A lost connection is excused for all of that time.
    """

    def __init__(self, patience_s: float, time_scale: float) -> None:
        self._longest_ns = patience_s * time_scale * NS_PER_S
        self._shortest_ns = RECOVERY_S * time_scale * NS_PER_S
        self._faults = (0, 0)  # those that had started, and those that were active, at the last look
        self._last_fault_ns = -math.inf
        self._recovered: set[int] = set()

    def note_faults(self, nemesis: NemesisView | None, now_ns: int) -> None:
        """Look at the faults, before and after each call."""
        if nemesis is None:
            return
        faults = (len(nemesis.started), len(nemesis.active))
        if nemesis.active or faults != self._faults:
            self._last_fault_ns = now_ns
            self._recovered.clear()
        self._faults = faults

    def note_pass(self, call: CheckCall) -> None:
        if call.began_ns - self._last_fault_ns >= self._shortest_ns:
            self._recovered.add(call.node)

    def explain(self, call: CheckCall) -> bool:
        if call.began_ns - self._last_fault_ns > self._longest_ns:
            return False
        return call.node not in self._recovered or call.has_lost_connection
