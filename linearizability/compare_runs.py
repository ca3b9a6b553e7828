"""Compares the verdicts of ``check`` with those that Jepsen or Maelstrom saved in ``results.edn``.

    python -m linearizability.compare_runs FOLDER

Checks every run below the folder without options. Prints a line for each disagreement, and then the counts. The exit
code is 1 if a run is valid here but was saved as invalid, 2 if there is no run to compare, and else 0.

The known causes of a disagreement with Maelstrom (model-labelled):

    Maelstrom  here     cause
    unknown    valid    Maelstrom failed to draw its plots, or its checker gave no verdict.
    valid      invalid  One node's final read lacks acknowledged messages. Maelstrom checks only the last read.
    valid      invalid  A transaction read a value that nobody wrote.
    valid      unknown  No poll returned a message, no add changed the counter, or no final read was answered.
    invalid    unknown  No final read was answered. Maelstrom counts as lost what an earlier, maybe stale, read lacked.
"""

import argparse
import json
import re
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path

from linearizability.command import Arguments, run
from linearizability.saved_runs.folders import LINKS, RESULTS, history_files
from linearizability.shared_output.streams import error_line, escaped_line
from linearizability.values import shorten
from linearizability.verdict import ExitCode, Verdict

REFUSED = "refused"

SAVED_VERDICTS = {"true": Verdict.VALID, "false": Verdict.INVALID, ":unknown": Verdict.UNKNOWN}

TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"|[{}]|:valid\?\s+([\w:]+)|:([\w-]+)', re.DOTALL)
"""Matches a string, a brace, a verdict or a key. Results may contain objects that are not EDN."""


def saved_verdicts(results: Path) -> dict[str, Verdict]:
    """Return the verdict of each of a run's checkers by its name, and that of the whole run under ""."""
    verdicts = {}
    depth = 0
    checker = ""
    for token in TOKEN.finditer(results.read_text(encoding="utf-8", errors="replace")):
        if token[0] == "{":
            depth += 1
        elif token[0] == "}":
            depth -= 1
        elif token[2] and depth == 1:
            checker = token[2]
        elif token[1] in SAVED_VERDICTS and depth in (1, 2):
            verdicts[checker if depth == 2 else ""] = SAVED_VERDICTS[token[1]]
    return verdicts


def checked(folder: Path) -> tuple[str, str]:
    """Return the verdict on a run, or ``REFUSED``, and the reason."""
    with redirect_stdout(StringIO()) as output, redirect_stderr(StringIO()):
        run(Arguments(folder, as_json=True))
    reported = json.loads(output.getvalue())
    return reported.get("verdict", REFUSED), reported.get("reason") or reported["error"]


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m linearizability.compare_runs", description=__doc__.split("\n")[0])
    parser.add_argument("folder", type=Path, help="A folder with runs at any depth.")
    root = parser.parse_args(argv).folder

    pairs: Counter[tuple[str, str]] = Counter()
    for results in sorted(root.rglob(RESULTS)):
        folder = results.parent
        verdicts = saved_verdicts(results)
        saved = verdicts.pop("", None)
        if saved is None or folder.name in LINKS or not history_files(folder):
            continue
        ours, reason = checked(folder)
        pairs[saved, ours] += 1
        if ours != saved:
            causes = ", ".join(f"{name}: {verdict}" for name, verdict in verdicts.items() if verdict != Verdict.VALID)
            why = escaped_line(shorten(reason))
            print(f"{folder}\tsaved {saved}{f' ({causes})' if causes else ''}\there {ours}\t{why}")

    if not pairs:
        print(error_line(f"no folder below {root} has both a history and a verdict in {RESULTS}"), file=sys.stderr)
        return ExitCode.USAGE
    for (saved_verdict, ours), count in sorted(pairs.items()):
        print(f"{count:6,} saved {saved_verdict}, here {ours}")
    agreeing = sum(pairs[verdict, verdict] for verdict in Verdict)
    print(f"{agreeing:,} of {pairs.total():,} verdicts agree ({agreeing / pairs.total():.1%})")
    return ExitCode.INVALID if pairs[Verdict.INVALID, Verdict.VALID] else ExitCode.VALID


if __name__ == "__main__":
    sys.exit(main())
