"""Makes the page beside the traces: how to read a golden trace, the commands, and what there is, by theme."""

from collections.abc import Sequence
from pathlib import Path

from telegraft.impl.raft.tests.trace_formatting import NOTATION
from telegraft.impl.raft.tests.trace_language import CLAIMS, FORMS, QUIETLY, Trace, parse
from telegraft.impl.raft.tests.trace_runner import SETTINGS

TRACES = Path(__file__).parent / "traces"
PAGE = TRACES / "README.md"

THEMES = {
    "elections": "Elections, votes, pre-vote and check-quorum",
    "replication": "Replication and commitment",
    "durability": "Disks, crashes and restarts",
    "reads": "Linearizable reads, leases, followers",
    "membership": "Changes of the group",
    "snapshots": "Compaction and snapshots",
    "transfer": "Handing over the leadership",
}
"""Folder and heading, in the order of the page."""

INTRODUCTION = """\
# Golden traces

Each file in these folders is a scenario in plain text: commands, and below each block of them what the Raft cores sent,
wrote to their disks and decided. Read them to learn Raft: each file shows one rule, says where the rule comes from, and
names related bugs of other implementations, if any. To begin with, take `elections/campaign.txt`,
`replication/figure_8.txt` and `membership/bug_of_2015.txt`.

`pytest impl/raft/tests/test_traces.py` runs all of them on the real core. The invariants of the cluster are checked
after every step, and the output must be the same to the letter; a difference is shown as a diff. After an intended
change,

    pytest impl/raft/tests/test_traces.py --regenerate-traces

writes the outputs anew (and this page); review the change as a diff. The lines that begin with `expect` say the point
of a file. They are never regenerated, so that a mistake cannot slip into the files that way; a file without any is
refused. The `rejects` line of a file names bugs from `model_checks/mutants/core.py`: a test plants each of them in the
core and shows that the file fails by an expectation, an invariant, or a step that cannot be taken.

## How to read one

A line without indentation is something that happens: a message arrives, time passes, a write completes. The indented
lines below it are what follows. A message that is sent and arrives within one command is shown once, where it arrives.
"""


CITATIONS = "Bugs of other implementations are cited as `project#issue` or `project@commit`."


def load() -> list[Trace]:
    """All files, by theme and name. Raises ``TraceError`` at the first that cannot be understood."""
    return [parse(path, path.read_text(encoding="utf-8")) for path in sorted(TRACES.rglob("*.txt"))]


def page(traces: Sequence[Trace]) -> str:
    """The text of the page."""
    lines = [INTRODUCTION, *_table("notation", "meaning", [(f"`{sign}`", meaning) for sign, meaning in NOTATION])]
    lines += ["", "## Commands", "", f"`{QUIETLY}` before a command shows only the states after it.", ""]
    forms = [(_code("expect CLAIM" if name == "expect" else form.usage), form.meaning) for name, form in FORMS.items()]
    lines += [*_table("command", "what it does", forms), ""]
    lines += [f"Settings of `cluster`: {', '.join(f'`{name}`' for name in SETTINGS)}.", ""]
    lines += ["What can be claimed behind `expect`:", ""]
    lines += [*_table("claim", "when it is so", [(_code(claim.usage), claim.meaning) for claim in CLAIMS.values()]), ""]
    lines += ["## The traces", "", f"{len(traces)} files. {CITATIONS}"]
    for theme, heading in THEMES.items():
        rows = [
            (f"[{trace.path.stem}]({theme}/{trace.path.name})", trace.title, *_sources(trace))
            for trace in traces
            if trace.path.parent.name == theme
        ]
        lines += ["", f"### {heading}", "", *_table("file", "what it shows", rows, "from", "bugs")]
    return "\n".join(lines) + "\n"


def _sources(trace: Trace) -> tuple[str, str]:
    return trace.fields["from"], ", ".join(trace.bugs) or "-"


def _code(usage: str) -> str:
    return f"`{usage}`".replace("|", "\\|")


def _table(first: str, second: str, rows: Sequence[Sequence[str]], *more: str) -> list[str]:
    heads = (first, second, *more)
    return [f"| {' | '.join(heads)} |", "|" + "---|" * len(heads), *(f"| {' | '.join(row)} |" for row in rows)]
