"""``telegraft manual`` in a checkout. ``harness/tests/distribution/test_distribution.py`` covers the wheel."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.impl.cli import manual as command
from telegraft.impl.cli.app import app

DOCS = Path(__file__).resolve().parents[3] / "docs"


def manual(*arguments):
    return CliRunner().invoke(app, ["manual", *arguments])


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "file"),
    [
        ([], "README.md"),
        (["operations/recovery"], "operations/recovery.md"),
        (["recovery.md"], "operations/recovery.md"),
        (["../faults/tutorial.md#catch-a-bug"], "faults/tutorial.md"),
        (["docs/examples/kv.py"], "examples/kv.py"),
        (["examples/services/etcd.toml"], "examples/services/etcd.toml"),
        (["../examples/services/etcd_client.mjs"], "examples/services/etcd_client.mjs"),
        (["minio_client.py"], "examples/services/minio_client.py"),
        (["../README.md"], "../README.md"),
        (["CONTRIBUTING.md"], "../CONTRIBUTING.md"),
        (["../../spec/language.py"], "../spec/language.py"),
        (["deploy/nginx/telegraft.conf"], "../deploy/nginx/telegraft.conf"),
    ],
)
def test_name_or_link_prints_the_page(arguments, file):
    result = manual(*arguments)
    assert (result.exit_code, result.stdout) == (0, (DOCS / file).read_text("utf-8"))
    assert manual(*arguments, "--path").stdout == f"{(DOCS / file).resolve()}\n"


@pytest.mark.long
@pytest.mark.parametrize(
    ("page", "advice"),
    [
        ("tutorial", "chat/tutorial, "),
        ("operations", "operations/recovery, "),
        ("docs/examples/", "examples/kv.py, "),
        ("recovry", "try operations/recovery\n"),
        ("operations/recovry.md", "try operations/recovery\n"),
        ("../pyproject.toml", "lists the pages"),
        ("examples/../../pyproject.toml", "no page"),
        (str(DOCS.parent / "pyproject.toml"), "no page"),
        ("examples/services", "examples/services/etcd.toml, "),
        (" ", "lists the pages"),
    ],
)
def test_ambiguous_or_unknown_page_is_a_usage_error(page, advice):
    result = manual(page)
    assert (result.exit_code, result.stdout) == (2, "")
    assert advice in result.stderr


@pytest.fixture
def small_manual(tmp_path, monkeypatch):
    files = {
        "README.md": "fsync, outside the manual",
        "manual/README.md": "The index names log.",
        "manual/disks/log.md": "One fsync per batch, in a group\ncommit. [a-z]+ (",
        "manual/disks/power.md": "Fsync, and more fsyncs.",
        "manual/examples/services/store.toml": "fsync = true",
        "manual/examples/__pycache__/store.cpython-311.pyc": "fsync",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(command, "FOLDER", tmp_path / "manual")


@pytest.mark.usefixtures("small_manual")
@pytest.mark.parametrize(
    ("word", "found"),
    [
        ("FSYNC", {"disks/power": "2", "disks/log": "1", "examples/services/store.toml": "1"}),
        ("group commit", {"disks/log": "1"}),
        ("[a-z]+", {"disks/log": "1"}),
        ("(", {"disks/log": "1"}),
    ],
)
def test_word_lists_the_pages_that_contain_it_with_the_most_matches_first(word, found):
    result = manual(word)
    rows = [tuple(line.split()[:2]) for line in result.stdout.splitlines()[1:-1]]
    assert (result.exit_code, rows) == (0, list(found.items()))


@pytest.mark.usefixtures("small_manual")
@pytest.mark.parametrize("arguments", [["f.ync"], ["*"], ["fsync#x"], ["outside"], ["fsync", "--path"]])
def test_pattern_or_path_of_a_word_is_a_usage_error(arguments):
    result = manual(*arguments)
    assert (result.exit_code, result.stdout) == (2, "")


@pytest.mark.usefixtures("small_manual")
def test_name_of_a_page_is_not_searched_for():
    assert manual("log").stdout.startswith("One fsync")


def test_every_example_is_a_page():
    files = [path for path in (DOCS / "examples").rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    assert {name for name in command.pages() if name.startswith("examples/")} == {
        path.relative_to(DOCS).as_posix() for path in files
    }


def test_error_for_a_missing_example_says_how_to_find_it(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    result = CliRunner().invoke(app, ["cluster", "up", "--state-machine", "docs/examples/kv.py"])
    assert result.exit_code == 2
    assert '"$(telegraft manual examples/kv.py --path)"' in result.output + capfd.readouterr().err
    assert not command.example_advice(f"{DOCS.name}/examples/other.py does not exist")

    monkeypatch.chdir(DOCS.parent)
    assert not command.example_advice("docs/examples/kv.py has a mistake")
