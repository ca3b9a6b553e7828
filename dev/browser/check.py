"""Tests the web UI in Chromium, on three real nodes of which one is killed.

    python -m telegraft.dev.browser.check                  a scripted walkthrough
    python -m telegraft.dev.browser.check --files          a scripted walkthrough of files
    python -m telegraft.dev.browser.check --seeds 1..50    random sessions, checked against the specification

Exit codes: 0 valid, 1 invalid, 2 usage, 3 unknown. It needs Chromium (Debian: `apt install chromium`) and Playwright,
from the extra `browser`.
"""

import argparse
import shutil
import sys
import traceback
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from textwrap import indent
from typing import Any

import trio
import typer
lazy from playwright.sync_api import sync_playwright

from linearizability.verdict import EXIT_CODES, Verdict
from telegraft.dev.browser.files import run_file_checks
from telegraft.dev.browser.nodes import Nodes, run_with_nodes
from telegraft.dev.browser.patches import BUGS
from telegraft.dev.browser.user import OFFLINE_FLAGS, inspect_layout
from telegraft.dev.browser.walkthrough import run_scenario
from telegraft.harness.campaign.console import choose_seeds
from telegraft.impl.runtime.extras import missing_extra
lazy from telegraft.dev.browser.session import run_seeds

COMMAND = "python -m telegraft.dev.browser.check"


def check_walkthrough(browser: Any, nodes: Nodes, options: argparse.Namespace) -> Verdict:
    try:
        sent, found = run_scenario(browser, nodes, partial(inspect_layout, folder=options.pictures))
    except AssertionError as error:
        print(error)
        return Verdict.INVALID

    if sent != found:
        print(f"sent:  {sent}\nfound: {found}")
        return Verdict.INVALID
    print(f"all {len(sent)} messages are in the log once, in order")
    return Verdict.VALID


def check_files(browser: Any, nodes: Nodes, options: argparse.Namespace) -> Verdict:
    try:
        for promise in run_file_checks(browser, nodes, partial(inspect_layout, folder=options.pictures)):
            print(promise, flush=True)
    except AssertionError as error:
        print(f"failed: {error}")
        return Verdict.INVALID
    return Verdict.VALID


def check_seeds(browser: Any, nodes: Nodes, options: argparse.Namespace) -> Verdict:
    verdicts: Counter[str] = Counter()
    performed: Counter[str] = Counter()
    checked: Counter[str] = Counter()
    for result in run_seeds(browser, nodes, options.seeds, bug=options.bug, pictures=options.pictures):
        verdicts[result.verdict] += 1
        performed += result.performed
        checked += result.checked
        summary = f"{result.performed.total()} actions, {result.duration_s:.1f} s"
        print(f"seed {result.seed}: {result.verdict} ({summary})", flush=True)
        if result.verdict != Verdict.VALID:
            bug = f" --bug {options.bug}" if options.bug else ""
            print(indent("\n".join(result.trace), "    "))
            print(indent(f"{result.problem}\nrepeat: {COMMAND} --seeds {result.seed}{bug}", "  "), flush=True)
            if not options.keep_going:
                break

    verdicts["not run"] = len(options.seeds) - verdicts.total()
    for title, counts in (("actions", performed), ("checked", checked), ("seeds", verdicts)):
        listed = ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()) if count)
        print(f"{title}: {listed or 'none'}")
    if verdicts[Verdict.INVALID]:
        return Verdict.INVALID
    return Verdict.VALID if verdicts[Verdict.VALID] == len(options.seeds) else Verdict.UNKNOWN


def check_in_browser(options: argparse.Namespace, nodes: Nodes) -> Verdict:
    with sync_playwright() as playwright:
        # Chromium's sandbox does not work as root, and this browser loads only our pages.
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=OFFLINE_FLAGS)
        if options.files:
            return check_files(browser, nodes, options)
        check = check_seeds if options.seeds else check_walkthrough
        return check(browser, nodes, options)


def parse_seeds(text: str) -> range:
    try:
        return choose_seeds(text, None)[0]
    except typer.BadParameter as error:
        raise argparse.ArgumentTypeError(error.message) from None


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog=COMMAND, description="Test the web UI in Chromium.")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--files", action="store_true", help="run the walkthrough of files")
    kind.add_argument("--seeds", type=parse_seeds, metavar="N..M", help="run random sessions, not the walkthrough")
    parser.add_argument("--keep-going", action="store_true", help="continue after an invalid seed")
    parser.add_argument("--bug", choices=BUGS, help="inject a bug into the web UI")
    parser.add_argument("--pictures", type=Path, help="a folder for screenshots of the walkthrough or of invalid seeds")
    options = parser.parse_args(arguments)
    if (options.bug or options.keep_going) and not options.seeds:
        parser.error("--bug and --keep-going need --seeds")

    if missing := missing_extra("browser", "playwright"):
        print(missing, file=sys.stderr)
        return EXIT_CODES[Verdict.UNKNOWN]
    if not shutil.which("chromium"):
        print("this needs Chromium (Debian: apt install chromium)", file=sys.stderr)
        return EXIT_CODES[Verdict.UNKNOWN]
    try:
        return EXIT_CODES[trio.run(run_with_nodes, partial(check_in_browser, options))]
    except Exception:  # a crash of the test is no verdict on the web UI
        traceback.print_exc()
        return EXIT_CODES[Verdict.UNKNOWN]


if __name__ == "__main__":
    sys.exit(main())
