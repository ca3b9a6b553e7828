"""``make test-changed``, in a small project with a history of its own."""

import os
import subprocess
from pathlib import Path

import pytest

from telegraft.dev.changed_tests import dependencies
from telegraft.dev.changed_tests.__main__ import main, select
from telegraft.dev.changed_tests.changes import changes_in, files_in
from telegraft.harness.tests.installation import ROOT, write_files

PROJECT = {
    "pyproject.toml": """
        [tool.pytest.ini_options]
        testpaths = ["shop"]
    """,
    ".gitignore": "__pycache__/\n*.log\n",
    "conftest.py": "from shop import (\n    clock,\n)",
    "NOTES.txt": "",
    "guide/prices.md": "",
    "guide/sample.py": "import shop.sampled",
    "shop/__init__.py": "",
    "shop/clock.py": "",
    "shop/sampled.py": "",
    "shop/fixture.py": "",
    "shop/tax.py": "RATE = 1",
    "shop/prices.py": "lazy from shop.tax import RATE\ndef price():\n    return RATE",
    "shop/stock.py": "",
    "shop/lazy.py": 'NAMES = "shop.absolute:Name", "forms.relative:Name", f"{__package__}.beside", f"shop.kinds.{0}"',
    "shop/absolute.py": "",
    "shop/beside.py": "",
    "shop/forms/__init__.py": "",
    "shop/forms/relative.py": "",
    "shop/kinds/__init__.py": "",
    "shop/kinds/computed.py": "",
    "shop/commands.py": 'lazy from shop.other_command import (\n    run,\n)\nTABLE = "shop.command:register"',
    "shop/other_command.py": "",
    "shop/command.py": "",
    "shop/web/__init__.py": "",
    "shop/web/page.py": "import shop.commands",
    "shop/web/assets/page.js": "",
    "shop/web/tests/__init__.py": "",
    "shop/web/tests/conftest.py": "import shop.fixture",
    "shop/web/tests/golden/page.html": "",
    "shop/web/tests/test_page.py": "import shop.web.page",
    "shop/tests/__init__.py": "",
    "shop/tests/server.py": "",
    "shop/tests/test_commands.py": 'import shop.commands\nSERVER = "server.py"',
    "shop/tests/test_guide.py": 'PAGES = "guide/*.md"',
    "shop/tests/test_lazy.py": "import shop.lazy",
    "shop/tests/test_prices.py": "from shop.prices import price\ndef test(): assert price() == 1",
    "shop/tests/test_stock.py": "from shop import stock",
}
ALL = "commands guide lazy prices stock page"


def git(*arguments):
    subprocess.run(["git", "-c", "user.name=ann", "-c", "user.email=ann@example.com", *arguments], check=True)


def commit(name):
    Path(name).touch()
    git("add", "--all")
    git("commit", "--message", name)


@pytest.fixture
def project(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith(("GIT_", "PYTEST_"))]:
        monkeypatch.delenv(name)  # in a hook, they would lead git to the real repository
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setattr(dependencies, "DISPATCHERS", ("shop/commands.py",))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    write_files(tmp_path, PROJECT)
    (tmp_path / "src").mkdir()
    (tmp_path / "src/shop").symlink_to("../shop")
    git("init", "--initial-branch", "main")
    commit("first")
    return tmp_path


def selected(project):
    return " ".join(test.rpartition("test_")[2].removesuffix(".py") for test in select(project, ""))


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "tests"),
    [
        ("shop/tax.py", "prices"),
        ("shop/stock.py", "stock"),
        ("shop/absolute.py", "lazy"),
        ("shop/beside.py", "lazy"),
        ("shop/forms/relative.py", "lazy"),
        ("shop/kinds/computed.py", "lazy"),
        ("shop/command.py", "commands"),
        ("shop/other_command.py", "commands"),
        ("shop/commands.py", "commands page"),
        ("shop/tests/server.py", "commands"),
        ("shop/forms/__init__.py", "lazy"),
        ("shop/web/tests/conftest.py", "page"),
        ("shop/fixture.py", "page"),
        ("shop/clock.py", ALL),
        ("conftest.py", ALL),
        ("shop/web/assets/page.js", "page"),
        ("shop/web/tests/golden/page.html", "page"),
        ("guide/prices.md", "guide"),
        ("shop/sampled.py", "guide"),
        ("NOTES.txt", ""),
    ],
)
def test_edited_or_deleted_file_selects_the_tests_that_reach_it(project, file, tests):
    (project / file).write_text(f"{PROJECT[file]}\n# edited")
    assert selected(project) == tests

    (project / file).unlink()
    assert selected(project) == tests


@pytest.mark.long
def test_settings_select_every_test(project):
    (project / "pyproject.toml").write_text(f"{PROJECT['pyproject.toml']}\n# edited")
    assert selected(project) == ALL


@pytest.mark.long
def test_renamed_files_select_the_users_of_the_old_name_and_no_missing_test(project):
    git("mv", "shop/tax.py", "shop/duty.py")
    git("mv", "shop/tests/test_stock.py", "shop/tests/test_store.py")
    assert selected(project) == "prices store"


@pytest.mark.long
def test_changes_are_all_work_since_the_branch_left_its_upstream(project):
    git("switch", "--create", "release")
    commit("released")
    git("switch", "--create", "topic", "--track", "release")
    git("switch", "release")
    commit("theirs")
    git("switch", "topic")
    commit("committed")
    write_files(project, {"staged": "", "new/unträcked file": "", "ignored.log": "", "NOTES.txt": "edited"})
    git("add", "staged")
    (project / "staged").unlink()
    uncommitted = {"staged", "new/unträcked file", "NOTES.txt"}

    assert changes_in(project).files == {"committed", *uncommitted}
    assert changes_in(project, "HEAD").files == uncommitted

    git("branch", "--unset-upstream")
    assert changes_in(project).files == {"released", "committed", *uncommitted}

    git("branch", "--move", "main", "trunk")
    assert changes_in(project).files == uncommitted


@pytest.mark.long
@pytest.mark.parametrize(
    ("files", "arguments", "status", "result"),
    [
        ({}, [], 0, "NOT RUN: no file has changed since main"),
        ({"NOTES.txt": "edited"}, [], 0, "NOT RUN: no test file"),
        ({"shop/stock.py": "# edited"}, [], 0, "NOT RUN: the selected files have no quick or long test"),
        ({"shop/tax.py": "RATE = 2 - 1"}, [], 0, "PASSED"),
        ({"shop/tax.py": "RATE = 2"}, [], 1, "FAILED: the selected tests"),
        ({"shop/tax.py": "RATE = ("}, [], 1, "FAILED: Syntax error"),
        ({}, ["--base", "absent"], 4, "FAILED: the changed files are unknown"),
    ],
)
def test_run_claims_a_pass_only_if_tests_passed(project, files, arguments, status, result, capsys, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    write_files(project, files)

    assert main([*arguments, "--", "-p", "no:cacheprovider"]) == status

    output = capsys.readouterr().out
    assert result in output
    assert ("PASSED" in output) == (result == "PASSED")


def test_dispatchers_exist():
    assert [file for file in dependencies.DISPATCHERS if not (ROOT / file).is_file()] == []


@pytest.mark.long
def test_modules_of_this_checkout_reach_their_tests_through_the_links():
    graph = dependencies.Dependencies(ROOT, files_in(ROOT), deleted=frozenset())
    importer = "dev/mutation/tests/test_chat_check.py"
    assert importer in graph.tests_reaching(["dev/mutation/mutants.py"])
    assert importer not in graph.tests_reaching(["dev/mutation/__main__.py"])
    assert "spec/raft_tla/tests/test_raft_tla.py" not in graph.tests_reaching(["impl/cli/manual.py"])
    assert "spec/raft_tla/tests/test_raft_tla.py" not in graph.tests_reaching(["impl/client/sync.py"])
