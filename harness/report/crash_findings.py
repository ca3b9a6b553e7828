"""Puts the outcome of ``--faults crash-images`` into words."""

import shlex
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from linearizability.shared_output.formatting import plural, shortened
from linearizability.shared_output.html_document import sentence
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.verdict import start_faults
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import CrashFinding, CrashOutcome
from telegraft.harness.verdict.violations import FAILED_RESTART, NON_DURABLE_READ, CrashImage
from telegraft.impl.cli.portable_paths import portable

FOLDER = "crash-images"
"""In a run folder, it has a numbered subfolder for each finding."""

METHOD = (
    "While clients used one node, Telegraft traced its file calls, and saved the files that a crash would leave at "
    "each distinct place. It then started the node on each such image, read everything, wrote once more, and checked "
    "the replies against those from before the crash."
)

CLUSTER_METHOD = (
    "While clients used a cluster of {nodes} nodes, Telegraft killed and restarted members, and traced their file "
    "calls. At each distinct place in those calls, it saved the files of all members at one instant, as a crash of "
    "all nodes would leave them. It then started the whole cluster on each such image, read and wrote through every "
    "node, and checked the replies against those from before the crash."
)

CHECK_METHOD = "The tester's own command `check` ran on each image, before and after that write."

DIGEST_METHOD = "After that write, the tester's own command `digest` had to print the same for all members."

NOTHING_DISCARDED = "No write is discarded, so this can happen on ext4 or any file system."

STATES = {
    "kill": f"Killing the process is enough. {NOTHING_DISCARDED}",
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
CLUSTER_REMINDER = (
    "Code that did not run was not tested. Check that the installation of a snapshot is among these calls. If it is "
    "missing, make snapshots frequent: configure the system to take one every hundred updates or so, and to keep only "
    "a short log behind it. A member installs a snapshot only if it has missed more updates than that log holds. "
    "With --faults crash-images alone, a longer --duration lets it miss more."
)
ATTACH = "For a maintainer, attach the run's report.html and the folder that has the finding's start.sh."

POWER_LOSS_NOT_TRIED = "Power loss was not tried, and needs --lose-unsynced."

BRIEF_KINDS = 10
BRIEF_RARE_KINDS = 40
BRIEF_LINES = 3
ANNOUNCEMENT_COLUMNS = 400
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
    digests: dict[int, list[str]] = {}
    start_fault: str = ""
    action_moment: str = ""
    seeds: list[int] = []  # those of a campaign that have shown it
    node: int = 0
    place_node: int | None = None  # None unless the image is of a cluster
    calls_by_node: dict[int, list[str]] = {}
    down: list[int] = []

    def moved(self, relocation: Relocation) -> ShownFinding:
        return msgspec.structs.replace(self, image=relocation.path(self.image), start=relocation.command(self.start))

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
        first_call = -BRIEF_LINES if is_brief else 0
        calls = self._calls(first_call) if self.place_node is None else self._calls_of_members(first_call)
        lost = list(self.lost_files)
        if is_brief and len(lost) > BRIEF_LINES:
            lost[BRIEF_LINES - 1 :] = ["and more files"]
        listings = {
            **calls,
            "Changed by that start" if self.start_fault else "Lost with the power": lost,
            "Client calls that prove it, numbered as in the image's own history.jsonl": self.contradiction,
            "Output of the check": self.check_output,
            **digest_listings(self.digests),
            f"End of {self._log_name}": [] if is_brief else self.log,
        }
        return {label: lines for label, lines in listings.items() if lines}

    @property
    def _log_name(self) -> str:
        if self.place_node is None:
            return "its node.log"
        return f"node{self.node}.log" if self.node else "a member's log"

    def _calls(self, first: int) -> dict[str, list[str]]:
        crash = f"before {self.next_call}" if self.next_call else self.action_moment or "at the end of the workload"
        if self.next_call and self.action_moment:
            crash += f", {self.action_moment}"
        is_error = self.start_fault not in ("", "kill")
        fault = f"{self.start_fault} in {self.next_call}" if is_error else f"CRASH {crash}"
        return {"Last file calls": [*self.calls[first:], f">>> {fault}"]}

    def _calls_of_members(self, first: int) -> dict[str, list[str]]:
        calls: dict[int, list[str]] = {node: [] for node in self.down}
        calls |= self.calls_by_node
        if self.place_node and self.calls:  # those of the thread that reached the place
            calls[self.place_node] = self.calls

        listings = {}
        for node in sorted(calls):
            role = ", the broken member" if node == self.node else ""
            shown = calls[node] if node == (self.node or self.place_node) else calls[node][first:]
            listings[f"Last file calls of node {node}{role}"] = [*shown, f">>> {self._fate_of(node)}"]
        return listings

    def _fate_of(self, node: int) -> str:
        if node in self.down:
            return "ALREADY DOWN after an earlier kill"
        return f"CRASH before {self.next_call}" if node == self.place_node and self.next_call else "CRASH"


def digest_listings(outputs: Mapping[int, list[str]]) -> dict[str, list[str]]:
    return {f"Digest of node {node}": lines for node, lines in outputs.items() if lines}


def findings_of(result: Result) -> list[CrashFinding]:
    """Return the findings that count. In an unknown run, the set-up may explain them."""
    return result.crash_images.findings if result.crash_images and result.verdict == "invalid" else []


def shown_findings(result: Result, folder: Path | None = None) -> list[ShownFinding]:
    """With the run's ``folder``, leave out the images that are no longer there."""
    shown = []
    for finding in findings_of(result):
        image = Path(finding.folder, "data")
        is_kept = bool(finding.start) and (folder is None or (folder / image).is_dir())
        shown.append(
            ShownFinding(
                title=finding.violation.title,
                places=finding.places,
                reason=sentence(finding.reason),
                state=_state(finding),
                start_fault=finding.start_fault,
                action_moment=finding.violation.action_moment,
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
                digests=finding.digests,
                node=finding.node,
                place_node=finding.violation.place_node,
                calls_by_node=finding.calls_by_node,
                down=finding.down,
            )
        )
    return shown


def _state(finding: CrashFinding) -> str:
    if finding.start_fault:
        return start_faults.ERROR_STATE if finding.violation.has_failed_call else start_faults.KILL_STATE
    state = STATES.get(finding.state, finding.state)
    return _cluster_state(finding, state) if finding.is_of_cluster else state


def _cluster_state(finding: CrashFinding, state_of_node: str) -> str:
    is_kill = finding.state == "kill"
    crash = "were killed" if is_kill else "lost power"
    sentences = [f"All nodes {crash} at one instant, {finding.violation.moment}."]
    sentences += [f"Node {node} was already down." for node in finding.down]
    sentences.append(NOTHING_DISCARDED if is_kill else f"Each has this state: {state_of_node}")
    return " ".join(sentences)


def announcement(violation: CrashImage) -> str:
    """Return one line on a finding, for the display of a search that goes on."""
    text = violation.claim if violation.reason else violation.opening[0]
    return shortened(" ".join(f"found {violation.anomaly}: {text}".split()), ANNOUNCEMENT_COLUMNS)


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
    if kept := [finding for finding in findings if finding.image]:
        yield from (wrapped(kept[0].start_note), ATTACH, "")


def wrapped(text: str, indent: str = "") -> str:
    lines = textwrap.fill(text, TEXT_COLUMNS - len(indent), break_long_words=False, break_on_hyphens=False)
    return textwrap.indent(lines, indent)


def method_notes(result: Result, release: object) -> list[str]:
    """Return what a reader who does not know the harness needs first. ``release`` is that of the harness."""
    system = result.system
    outcome = result.crash_images
    unknown = "" if system and system.version else " (version not recorded)"
    tested = f"Telegraft {release} tested {system or 'the system'}{unknown}."
    commands = {
        node: " and ".join(f"`{shlex.join(line)}`" for line in lines)
        for node, lines in result.command_lines.items()
        if lines
    }
    check = [CHECK_METHOD] if result.check else []
    if outcome and outcome.nodes > 1:
        members = [f"The command of node {node} was {command}." for node, command in commands.items()]
        digest = [DIGEST_METHOD] if result.digest and result.digest.verdict == "valid" else []
        return [tested, CLUSTER_METHOD.format(nodes=outcome.nodes), *check, *digest, *members]

    started = f" The node's command was {commands['1']}." if "1" in commands else ""
    return [
        f"{tested}{started}",
        *([METHOD] if outcome and outcome.states else []),
        *([start_faults.METHOD] if outcome and outcome.start_errors else []),
        *check,
    ]


def progress(images: int, checked: int, places: int, findings: int, waiting_s: float) -> str:
    text = f"checked {plural(images, 'crash image')} and {checked:,} of {plural(places, 'place')}"
    text += f"; {plural(findings, 'finding')}"
    if checked == places and not waiting_s:
        return f"{text}; trying further visits"
    return f"{text}; waiting about {waiting_s:.0f} s to see whether an error lasts" if waiting_s else text


def extent(outcome: CrashOutcome) -> str:
    """Say how far the search of an invalid run got."""
    found = plural(len(outcome.findings), "distinct finding")
    whose = "the members'" if outcome.nodes > 1 else "the node's"
    tried = [f"crash images of {plural(outcome.checked, 'place')} in {whose} file calls"] if outcome.states else []
    text = sentence(f"{', and '.join([*tried, *_start_faults(outcome)])} gave {found}")
    if outcome.visits:
        text += f" The search tried {plural(outcome.visits, 'visit')} of those places."
    if left := outcome.places - outcome.checked:
        text += f" {plural(left, 'place was', 'places were')} left unchecked, so there may be more."
    return text


def valid_outcome(result: Result) -> CrashOutcome | None:
    """Return the search that a valid verdict rests on, if there is one."""
    return result.crash_images if result.verdict == "valid" else None


def covered_lines(outcome: CrashOutcome | None) -> list[str]:
    """Name the first few kinds of file calls that a valid verdict covers, and say what to look for."""
    if not outcome or not outcome.call_kinds:
        return []
    if outcome.rare_calls:
        rare = [f"  {kind}" for kind in _first_kinds(outcome.rare_calls, BRIEF_RARE_KINDS)]
        return ["Rare file calls covered, rarest first (# is the varying part of a name):", *rare, *reminders(outcome)]
    return [f"File calls covered: {', '.join(_first_kinds(outcome.call_kinds, BRIEF_KINDS))}.", *reminders(outcome)]


def _first_kinds(kinds: list[str], shown: int) -> list[str]:
    return [*kinds[:shown], f"and {len(kinds) - shown:,} more in verdict.json"] if kinds[shown:] else kinds


def reminders(outcome: CrashOutcome) -> list[str]:
    """Return the paragraphs that help a reader to judge whether the rare code has run."""
    if outcome.nodes == 1:
        return [REMINDER]
    if not outcome.missed_updates:
        return ["No member missed an acknowledged update while it was down.", CLUSTER_REMINDER]
    missed = plural(outcome.missed_updates, "acknowledged update")
    return [f"A member missed {missed} while it was down, and none missed more.", CLUSTER_REMINDER]


def cluster_recovery(outcome: CrashOutcome, *, has_history: bool = True) -> str:
    """Say what a valid verdict on a cluster claims. Without ``has_history``, only ``check`` has judged the images."""
    crashes = "a kill of all nodes"
    if losses := len(outcome.states[1:]):
        crashes += f", and after {losses} states of a power loss on all nodes,"
    correct = "every node served a correct history" if has_history else "`check` passed"
    return f"after {crashes} at each of {plural(outcome.checked, 'place')}, the cluster recovered, and {correct}"


def coverage(outcome: CrashOutcome, *, has_history: bool = True) -> str:
    """Say what a valid verdict covers. ``has_history`` is as in ``cluster_recovery``."""
    if not outcome.states:
        return f"the node recovered from {', and from '.join(_start_faults(outcome))}"
    losses = len(outcome.states) - 1
    if outcome.nodes > 1:
        text = cluster_recovery(outcome, has_history=has_history)
    else:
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
