"""Fixtures for the tests of the ``check`` command."""

import pytest
import typer
from typer.testing import CliRunner, Result

from linearizability.cli import register
from linearizability.tests.command_line import Run


@pytest.fixture
def run() -> Run:
    app = typer.Typer()
    app.callback()(lambda: None)
    register(app)

    def invoke(*arguments: object) -> Result:
        return CliRunner().invoke(app, ["check", *map(str, arguments)])

    return invoke
