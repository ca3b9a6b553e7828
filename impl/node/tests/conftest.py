"""Fixtures for tests of complete nodes."""

import re

import pytest

from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.scripted_cluster import OPTIONS


@pytest.fixture(params=["in the node", "apart"])
def everywhere(request, monkeypatch):
    """The same test with the state machine in the node, and as if it were in another process."""
    monkeypatch.setitem(OPTIONS, "chat_process", "none" if request.param == "in the node" else "separate")


@pytest.fixture(autouse=True)
def _check_refusal_reasons(monkeypatch):
    """Whatever refuses something in these tests: programs go by the word, people by the sentence beside it."""
    make = NotDone.__init__

    def check_and_make(self, reason, detail):
        assert re.fullmatch(r"[a-z]+(-[a-z]+)*", reason), f"no word for a reason: {reason!r}"
        make(self, reason, detail)

    monkeypatch.setattr(NotDone, "__init__", check_and_make)
