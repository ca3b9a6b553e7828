"""The model on the page about models can be written down and run, and prints what stands there."""

from __future__ import annotations

import doctest
import re
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from model_checks.cli import model_app
from model_checks.explorer.explore import describe_bounds
from model_checks.profiles import PROFILES

PAGE = Path(__file__).parents[2] / "docs/conformance/models.md"


def test_a_model_of_your_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", sys.path.copy())
    page = PAGE.read_text("utf-8")
    (program,) = re.findall(r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    (shown,) = re.findall(r"^```console\n\$ telegraft model check coins.py\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    file = tmp_path / "coins.py"
    file.write_text(program, "utf-8")
    printed = CliRunner().invoke(model_app, ["check", str(file)]).stdout
    assert doctest.OutputChecker().check_output(shown, printed, doctest.ELLIPSIS), printed


def test_tables_show_the_bounds_and_situations_of_every_profile() -> None:
    rows = dict(re.findall(r"^\| `([\w-]+)` (.*)$", PAGE.read_text("utf-8"), re.MULTILINE))
    for name, profile in PROFILES.items():
        bounds = describe_bounds(profile.specification, profile.ci)
        shown = re.sub(", max_copies=1|, after a fixed prefix|max_", "", bounds)
        assert f"| {shown} | {'; '.join(getattr(profile.ci, 'reaches', ()))}" in rows[name]
