"""Puts the outcome of ``--faults crash-images`` into words."""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from harness.report import start_faults
from harness.report.result import Result
from harness.report.result_keys import CrashFinding, CrashOutcome
from harness.report.violations import FAILED_RESTART, NON_DURABLE_READ
from impl.cli.portable_paths import portable
from linearizability.report.formatting import plural
from linearizability.report.html_document import sentence

FOLDER = "crash-images"
"""In a run folder, it has a numbered subfolder for each finding."""

METHOD = (
    "While clients used one node, Telegraft traced its file calls, and saved the files that a crash would leave at "
    "each distinct place. It then started the node on each such image, read everything, wrote once more, and checked "
    "the replies against those from before the crash."
)

CHECK_METHOD = "The tester's own command `check` ran on each image, before and after that write."

STATES = {
    "kill": "Killing the process is enough. No write is discarded, so this can happen on ext4 or any file system.",
    "ext4": "The power fails, and the disk has what ext4 wrote up to its last sync. Real ext4 can leave this state.",
    "ext4-later": (
        "The power fails after the journal's timer has saved the file names, but not their unsynced data. "
        "Real ext4 can leave this state."
    ),
    "reordered": (
        "The power fails, and of the unsynced writes only the latest has reached the disk. "
        "Real ext4 can leave this state."
    ),
    "posix": (
        "The power fails, and only what was synced survives. POSIX allows this state, but ext4 keeps more, and its "
        "states did not show this finding."
    ),
}

REMINDER = "Check that a compaction or checkpoint is among these calls. Code that did not run was not tested."
ATTACH = "For a maintainer, attach the run's report.html and the folder that has the finding's start.sh."

POWER_LOSS_NOT_TRIED = "Power loss was not tried, and needs --lose-unsynced."

BRIEF_KINDS = 10
BRIEF_LINES = 3
TEXT_COLUMNS = 100


class ShownFinding(msgspec.Struct, kw_only=True):
    """A finding in the words of every output."""

    title: str
    places: int
    reason: str
    state: str
    calls: list[str]
    next_call: str
    lost: str
    contradiction: list[str]
    image: str  # empty unless it was kept
    start: str
    start_note: str
    lost_files: list[str] = []
    log: list[str] = []
    check_output: list[str] = []
    start_fault: str = ""
    seeds: list[int] = []  # those of a campaign that have shown it

    @property
    def heading(self) -> str:
        seen = f"at {plural(self.places, 'place')}"
        if self.seeds:
            seen += f" in seed {self.seeds[0]}"
        if others := len(self.seeds[1:]):
            seen += f", and in {plural(others, 'other seed')}"
        return f"{self.title[:1].upper()}{self.title[1:]} ({seen})"

    def listings(self, *, is_brief: bool = False) -> dict[str, list[str]]:
        """Return the lines of evidence, by label."""
        crash = f"before {self.next_call}" if self.next_call else "at the end of the workload"
        calls = self.calls[-BRIEF_LINES:] if is_brief else self.calls
        lost = list(filter(None, self.lost_files or [self.lost]))  # campaigns of 0.9.0 have only the text
        if is_brief and len(lost) > BRIEF_LINES:
            lost[BRIEF_LINES - 1 :] = ["and more files"]
        is_error = self.start_fault not in ("", "kill")
        fault = f"{self.start_fault} in {self.next_call}" if is_error else f"CRASH {crash}"
        listings = {
            "Last file calls": [*calls, f">>> {fault}"],
            "Changed by that start" if self.start_fault else "Lost with the power": lost,
            "Client calls that prove it, numbered as in the image's own history.jsonl": self.contradiction,
            "Output of the check": self.check_output,
            "End of its node.log": [] if is_brief else self.log,
        }
        return {label: lines for label, lines in listings.items() if lines}


def findings_of(result: Result) -> list[CrashFinding]:
    """Return the findings that count. In an unknown run, the set-up may explain them."""
    return result.crash_images.findings if result.crash_images and result.verdict == "invalid" else []


def shown_findings(result: Result, folder: Path | None = None) -> list[ShownFinding]:
    """With the run's ``folder``, leave out the images that are no longer there."""
    shown = []
    for finding in findings_of(result):
        image = Path(finding.folder, "data")
        is_kept = folder is None or (folder / image).is_dir()
        shown.append(
            ShownFinding(
                title=finding.violation.title,
                places=finding.places,
                reason=sentence(finding.reason),
                state=_state(finding),
                start_fault=finding.start_fault,
                calls=finding.calls,
                next_call=finding.next_call,
                lost=finding.lost,
                lost_files=finding.lost_files,
                contradiction=finding.contradiction,
                image=portable(result.run_dir / image) if is_kept else "",
                start=finding.start,
                start_note=finding.start_note,
                log=finding.log,
                check_output=finding.check_output,
            )
        )
    return shown


def _state(finding: CrashFinding) -> str:
    if finding.start_fault:
        return start_faults.ERROR_STATE if finding.violation.has_failed_call else start_faults.KILL_STATE
    return STATES.get(finding.state, finding.state)


def finding_lines(findings: Sequence[ShownFinding], *, is_brief: bool = False) -> Iterator[str]:
    """Yield the findings as text, each followed by an empty line. Paths and commands are not wrapped."""
    for number, finding in enumerate(findings, 1):
        yield f"{number}. {finding.heading}"
        yield from (wrapped(text, "   ") for text in (finding.reason, finding.state) if text)
        for label, lines in finding.listings(is_brief=is_brief).items():
            yield from (f"   {label}:", *(f"     {line}" for line in lines))
        if finding.image:
            yield from (f"   Image: {finding.image}", f"   Start: {finding.start}")
        yield ""
    if findings and findings[0].image:
        yield from (wrapped(findings[0].start_note), ATTACH, "")


def wrapped(text: str, indent: str = "") -> str:
    lines = textwrap.fill(text, TEXT_COLUMNS - len(indent), break_long_words=False, break_on_hyphens=False)
    return textwrap.indent(lines, indent)


def method_notes(result: Result, release: object) -> list[str]:
    """Return what a reader who does not know the harness needs first. ``release`` is that of the harness."""
    system = result.system
    outcome = result.crash_images
    unknown = "" if system and system.version else " (version not recorded)"
    commands = " and ".join(f"`{shlex.join(line)}`" for line in result.command_lines.get("1", ()))
    started = f" The node's command was {commands}." if commands else ""
    return [
        f"Telegraft {release} tested {system or 'the system'}{unknown}.{started}",
        *([METHOD] if outcome and outcome.states else []),
        *([start_faults.METHOD] if outcome and outcome.start_errors else []),
        *([CHECK_METHOD] if result.check else []),
    ]


def progress(images: int, checked: int, places: int, findings: int, waiting_s: float) -> str:
    text = f"checked {plural(images, 'crash image')} and {checked:,} of {plural(places, 'place')}"
    text += f"; {plural(findings, 'finding')}"
    return f"{text}; waiting about {waiting_s:.0f} s to see whether an error lasts" if waiting_s else text


def extent(outcome: CrashOutcome) -> str:
    """Say how far the search of an invalid run got."""
    found = plural(len(outcome.findings), "distinct finding")
    tried = [f"crash images of {plural(outcome.checked, 'place')} in the node's file calls"] if outcome.states else []
    text = sentence(f"{', and '.join([*tried, *_start_faults(outcome)])} gave {found}")
    if outcome.visits:
        text += f" The search tried {plural(outcome.visits, 'visit')} of those places."
    if left := outcome.places - outcome.checked:
        text += f" {plural(left, 'place was', 'places were')} left unchecked, so there may be more."
    return text


def covered_calls(result: Result) -> list[str]:
    """Return the kinds of file calls that a valid verdict covers."""
    return result.crash_images.call_kinds if result.crash_images and result.verdict == "valid" else []


def covered_lines(kinds: Sequence[str]) -> list[str]:
    """Name the first few kinds of file calls."""
    more = f", and {len(kinds) - BRIEF_KINDS:,} more in verdict.json" if kinds[BRIEF_KINDS:] else ""
    return [f"File calls covered: {', '.join(kinds[:BRIEF_KINDS])}{more}.", REMINDER] if kinds else []


def coverage(outcome: CrashOutcome) -> str:
    """Say what a valid verdict covers."""
    if not outcome.states:
        return f"the node recovered from {', and from '.join(_start_faults(outcome))}"
    losses = len(outcome.states) - 1
    crashes = f"a kill and from {losses} states of a power loss" if losses else "a kill"
    text = f"the node recovered from {crashes} at each of {plural(outcome.checked, 'place')} in its file calls"
    if outcome.visits:
        text += f", with {plural(outcome.visits, 'visit')} tried in all"
    if outcome.unsteady:
        text += f" ({outcome.unsteady:,} more gave no steady image)"
    text = ", and from ".join([text, *_start_faults(outcome)])
    if "reordered" in outcome.states:
        text += "; of the orders in which unsynced writes may reach the disk, one was tried"
    return text if losses else f"{text}; power loss was not tried, and needs --lose-unsynced"


def _start_faults(outcome: CrashOutcome) -> Iterator[str]:
    if outcome.start_kills and outcome.start_kills.kinds:
        yield start_faults.kills(outcome.start_kills)
    if outcome.start_errors:
        yield start_faults.errors(outcome.start_errors)


def shows_anywhere(state: str, anomaly: str) -> bool:
    """Return whether failures with the same error are one bug, whatever their places.

    Only an unsynced file causes its error anywhere. After kills, two files that are rewritten in place may share one.
    A value that was shown too early is at risk until it is logged, whatever other threads do meanwhile.
    """
    return anomaly == NON_DURABLE_READ or (state != "kill" and anomaly == FAILED_RESTART)
