"""``telegraft manual`` in a checkout. ``harness/tests/test_distribution.py`` covers the wheel."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from impl.cli.app import app

DOCS = Path(__file__).parents[3] / "docs"


def manual(*arguments):
    return CliRunner().invoke(app, ["manual", *arguments])


@pytest.mark.parametrize(
    ("arguments", "file"),
    [
        ([], "README.md"),
        (["operations/recovery"], "operations/recovery.md"),
        (["recovery.md"], "operations/recovery.md"),
        (["internals/recovery.md"], "operations/recovery.md"),
        (["../faults/tutorial.md#catch-a-bug"], "faults/tutorial.md"),
        (["docs/examples/kv.py"], "examples/kv.py"),
        (["../README.md"], "../README.md"),
        (["CONTRIBUTING.md"], "../CONTRIBUTING.md"),
        (["../../linearizability/causes/trials.py"], "../linearizability/causes/trials.py"),
        (["deploy/nginx/telegraft.conf"], "../deploy/nginx/telegraft.conf"),
    ],
)
def test_name_link_or_former_path_prints_the_page(arguments, file):
    result = manual(*arguments)
    assert (result.exit_code, result.stdout) == (0, (DOCS / file).read_text("utf-8"))
    assert manual(*arguments, "--path").stdout == f"{(DOCS / file).resolve()}\n"


@pytest.mark.parametrize(
    ("page", "advice"),
    [
        ("tutorial", "chat/tutorial, "),
        ("operations", "operations/recovery, "),
        ("docs/examples/", "examples/kv.py, "),
        ("recovry", "try operations/recovery\n"),
        ("operations/recovry.md", "try operations/recovery\n"),
        ("../pyproject.toml", "lists the pages"),
    ],
)
def test_ambiguous_or_unknown_page_is_a_usage_error(page, advice):
    result = manual(page)
    assert (result.exit_code, result.stdout) == (2, "")
    assert advice in result.stderr
