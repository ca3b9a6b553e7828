"""The scripted walkthroughs of the web UI pass in Chromium, on three real nodes of which one is killed."""

import pytest

from telegraft.dev.browser.check import main
from telegraft.harness.tests.deployment.chromium import chromium_or_skip

pytestmark = pytest.mark.external


@pytest.fixture(autouse=True)
def chromium():
    chromium_or_skip()


@pytest.mark.external(in_gate=True)
def test_two_users_chat_while_the_node_that_served_the_page_is_killed():
    assert main([]) == 0


def test_two_users_share_files():
    assert main(["--files"]) == 0
