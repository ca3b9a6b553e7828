"""Provides a folder with one history for each exit code."""

import pytest

from linearizability.tests.command_line import history
from linearizability.tests.conftest import run as run


@pytest.fixture(autouse=True)
def histories(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    history(tmp_path, 2).rename("valid")
    history(tmp_path, 2, 1).rename("invalid")
    (tmp_path / "unknown").write_text("[]\n")
    (tmp_path / "unusable").write_text("?\n")
