"""Starts Chromium for a test, or skips the test if Chromium or Playwright is missing."""

import shutil
from contextlib import contextmanager
from importlib.util import find_spec

import pytest
lazy from playwright.sync_api import sync_playwright

from telegraft.dev.browser.user import OFFLINE_FLAGS

NOT_RUN = "NOT RUN: the tests in a browser need"
""".ci/run repeats such reasons in its last lines."""


def chromium_or_skip():
    """Return the path of Chromium, or skip the running test if it cannot be driven."""
    executable = shutil.which("chromium")
    if not executable:
        pytest.skip(f"{NOT_RUN} Chromium: apt install chromium")
    if not find_spec("playwright"):
        pytest.skip(f"{NOT_RUN} Playwright: pip install --constraint constraints.txt --editable '.[browser]'")
    return executable


@contextmanager
def chromium(flags=OFFLINE_FLAGS):
    executable = chromium_or_skip()
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=executable, args=flags)
        yield browser
        browser.close()


@contextmanager
def chromium_with_profile(folder, **options):
    """Yield a context that keeps its profile in the folder. Any other context is a private window."""
    executable = chromium_or_skip()
    with sync_playwright() as playwright:
        launch = playwright.chromium.launch_persistent_context
        context = launch(folder, executable_path=executable, args=OFFLINE_FLAGS, **options)
        yield context
        context.close()
