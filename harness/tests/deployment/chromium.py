"""Starts Chromium for a test, or skips the test if Chromium or Playwright is missing."""

from contextlib import contextmanager

import pytest

from telegraft.dev.browser.user import OFFLINE_FLAGS
from telegraft.harness.tests.deployment.programs import program


@contextmanager
def chromium(flags=OFFLINE_FLAGS):
    executable = program("chromium")
    with pytest.importorskip("playwright.sync_api").sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=executable, args=flags)
        yield browser
        browser.close()
