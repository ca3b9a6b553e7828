"""The seeded browser test passes on the web UI, and fails with each injected bug."""

import re

import pytest

from telegraft.dev.browser.check import main
from telegraft.dev.browser.patches import BUGS
from telegraft.dev.sizes import sized
from telegraft.harness.tests.deployment.chromium import chromium_or_skip

pytestmark = pytest.mark.external

FINDINGS = {
    "empty-after-edits": (3, r"page shows none of the \d+ rows"),
    "read-while-scrolled-up": (1, r"marker in \w+ .* were never on screen"),
    "empty-after-offline": (1, r"ann: online\n(.*\n)*.*ann's page shows none of the \d+ rows of milk"),
    "read-without-focus": (1, r"ann: blur in tea\n(.*\n)*.*ann's marker in tea .* were never on screen"),
    "read-skipped-notifications": (1, r"of the notifications from \d+ to \d+ were never on screen"),
    "wait-at-skipped-messages": (1, r"has skipped the ordinary message"),
    "announce-only-mentions": (4, r"bob's page has shown no notification of message \d+ of bot"),
    "announce-the-backlog": (4, r"was notified of .* is older than the page"),
}
"""For each bug, a seed that finds it early, and what it reports."""


@pytest.fixture(autouse=True)
def chromium():
    chromium_or_skip()


def test_sessions_are_valid_without_a_bug_also_with_the_seeds_that_find_the_bugs(capsys):
    last = sized(5, 30)
    code = main(["--seeds", f"1..{last}", "--keep-going"])
    output = capsys.readouterr().out
    assert code == 0, output
    assert f"{last} kill" in output
    assert re.search(rf"\d messages marked read, \d+ notifications, {10 * last} pages", output)


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_reported_with_the_command_that_repeats_it(bug, capsys):
    seed, finding = FINDINGS[bug]
    code = main(["--seeds", str(seed), "--bug", bug])
    output = capsys.readouterr().out
    assert code == 1, output
    assert re.search(finding, output), output
    assert f"telegraft.dev.browser.check --seeds {seed} --bug {bug}" in output
