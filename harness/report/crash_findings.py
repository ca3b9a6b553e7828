"""Puts the outcome of ``--faults crash-images`` into words."""

from __future__ import annotations

from harness.report.result_keys import CrashFinding, CrashOutcome
from linearizability.report.formatting import plural


def crash_moment(finding: CrashFinding) -> str:
    """Return a phrase such as "a kill between `openat manifest.2` and `write manifest.2`"."""
    crash = "a kill" if finding.state == "kill" else "a power loss"
    if not finding.next_call:
        return f"{crash} at the end of the workload"
    if not finding.calls:
        return f"{crash} before `{finding.next_call}`"
    return f"{crash} between `{finding.calls[-1]}` and `{finding.next_call}`"


def coverage(outcome: CrashOutcome) -> str:
    """Say what a valid verdict covers."""
    losses = len(outcome.states) - 1
    crashes = f"a kill and from {losses} states of a power loss" if losses else "a kill"
    text = f"the node recovered from {crashes} at each of {plural(outcome.checked, 'place')} in its file calls"
    if outcome.unsteady:
        text += f" ({outcome.unsteady:,} more gave no steady image)"
    return text if losses else f"{text}; power loss was not tried, and needs --lose-unsynced"
