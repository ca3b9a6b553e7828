"""Builds the headline of an invalid run from verdict.json, for the terminal summary and the report."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from linearizability.report import headline
from linearizability.report.headline import NO_FAULT_YET, counts_sentence, split_reason

# The clauses in which a description of lost writes names faults. They are part of stored verdicts.
DURING = ", during: "
BEFORE = ", before: "

FAILED_RESTART = "failed-restart"

FAILED_SYNCS = "disk-failing"
"""The fault family that makes syncs fail."""


def title(record: Mapping[str, Any]) -> str:
    """Return the lower-case name of the violation in a verdict.json, also if an earlier release wrote the file."""
    if record.get("anomaly") == FAILED_RESTART and not record.get("unsynced_writes_lost"):
        return "a node cannot restart after a kill"
    return headline.title("lost-write" if record.get("lost") else record.get("anomaly") or record.get("class") or "")


def statements(record: Mapping[str, Any]) -> list[str]:
    """Return sentences that summarize a violation: the short reason, the count per anomaly, and the active faults."""
    reason = record.get("reason") or ""
    lost = record.get("lost") or ""
    faults = record.get("fault_context", "")
    if record.get("core"):  # its operations are listed below the headline, with the details
        reason = split_reason(reason, record.get("class"))[0]
    elif not record.get("evidence"):
        fired = ", ".join(f"{family} {times}" for family, times in record.get("faults", {}).items() if times)
        faults = f"The time of the violation is not known. Faults in this run: {fired}." if fired else NO_FAULT_YET
    if DURING in lost or BEFORE in lost:  # it names the faults itself
        faults = ""
    sentences = [lost or reason, *record.get("failed_restarts", [])]
    if record.get("anomaly") != FAILED_RESTART:
        sentences += [counts_sentence(record.get("violations", {})), faults, _power_loss_hint(record)]
    return list(dict.fromkeys(filter(None, [*sentences, startup_names_hint(record), file_system_hint(record)])))


def startup_names_hint(record: Mapping[str, Any]) -> str:
    """Say that a violation may be due to names from a node's first start; "" if none was lost."""
    paths = record.get("startup_names_lost")
    if not paths:
        return ""
    return (
        f"Names from the first start were never synced, and were lost: {', '.join(paths)}. "
        "That may be the cause. To look past it, use an even seed, or set keeps_startup_names in the adapter."
    )


def file_system_hint(record: Mapping[str, Any]) -> str:
    """Name the lost files, and say whether ext4 would have lost less; "" if nothing was discarded."""
    paths = record.get("beyond_ext4")
    if paths is None or not record.get("unsynced_writes_lost"):
        return ""

    files = record.get("files_lost")
    lost = f"Unsynced changes were lost in {', '.join(files)}. " if files else ""
    if not paths:
        return f"{lost}Everything that was discarded can also be lost on ext4."
    return (
        f"{lost}This finding may need more than ext4 would lose: it would have kept changes to {', '.join(paths)}, "
        "although fsync(2) does not promise that. To find out, add --file-system ext4 to `harness run`."
    )


def _power_loss_hint(record: Mapping[str, Any]) -> str:
    if not record.get("unsynced_writes_lost"):
        return ""

    causes = ["a missing fsync"]
    if record.get("power_losses_during_sync"):
        causes.insert(0, "a reply that was sent before its fsync returned")
    if record.get("faults", {}).get(FAILED_SYNCS):
        causes.insert(0, "an ignored fsync error")
    return f"Power loss discarded unsynced writes in this run, so the cause may be {', or '.join(causes)}."


def details(record: Mapping[str, Any]) -> str:
    """Return the detailed part of the verdict's reason, which the summary from ``statements`` leaves out."""
    reason = record.get("reason") or ""
    if record.get("lost"):
        return reason.removeprefix(f"{record['lost']}: ")
    return split_reason(reason, record.get("class"))[1] if record.get("core") else ""
