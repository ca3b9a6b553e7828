"""The compatibility table in a checkout. ``test_distribution.py`` covers the wheel."""

import os
import pickle
import pkgutil
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

from telegraft.compat import MOVED, released_name

ROOT = Path(__file__).parents[2]

MOVED_TWICE = {
    "harness.simulation.campaigns": "impl.raft.tests.campaigns",
    "model_checks.tests.lockstep_campaign": "model_checks.conformance.tests.lockstep_campaign",
}
"""The second alias of a module, and the one that files and JSON output use."""


def python(folder: Path, *arguments: str) -> str:
    """Run Python with ``folder`` first on the import path, as for a user's program there."""
    command, environment = [sys.executable, "-P", *arguments], os.environ | {"PYTHONPATH": str(folder)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout


@pytest.mark.long
@pytest.mark.parametrize(("old", "new"), MOVED.items())
def test_every_name_of_a_moved_module_gives_the_same_object(old: str, new: str):
    module = import_module(old)
    assert module is import_module(new) is import_module(f"telegraft.{new}")
    assert module.__name__ == module.__spec__.name == new
    assert released_name(new) == released_name(f"telegraft.{new}") == MOVED_TWICE.get(old, old)
    assert not ROOT.joinpath(*old.split(".")).with_suffix(".py").exists(), "the alias would hide this module"


@pytest.mark.parametrize(
    "name",
    [
        "impl.chat.snapshot:SnapshotAbandoned",
        "impl.network.security:PeerSecurity",
        "impl.operate.members:Group",
        "impl.quick_loop:IS_SUPPORTED",
        "impl.tls.certificates:CertificateFiles",
    ],
)
def test_names_outside_the_public_surface_list_resolve(name: str):
    assert pkgutil.resolve_name(name) is not None


def test_an_old_pickle_loads():
    assert pickle.loads(b"cspec.constants\nConstants\n.") is import_module("spec.raft.constants").Constants


def test_other_names_are_left_alone():
    assert find_spec("telegraft.spec.missing") is find_spec("model_checks.story.missing") is None
    assert released_name("telegraft.state_machine") == "telegraft.state_machine"


@pytest.mark.long
def test_an_old_name_works_as_the_first_import_and_as_a_command(tmp_path: Path):
    program = "from model_checks.story import telling; print(telling.__name__)"
    assert python(tmp_path, "-c", program).strip() == MOVED["model_checks.story.telling"]
    assert "usage" in python(tmp_path, "-m", "impl.raft.tests.campaigns", "--help")


def test_a_module_of_the_user_wins_over_an_old_name(tmp_path: Path):
    (tmp_path / "spec").mkdir()
    (tmp_path / "spec" / "__init__.py").touch()
    (tmp_path / "spec" / "constants.py").write_text("print('user')")
    assert python(tmp_path, "-c", "import spec.constants") == "user\n"


def test_the_start_of_the_interpreter_imports_nothing_else(tmp_path: Path):
    program = (
        f"import os, sys; sys.path.append({str(ROOT / 'impl' / 'library')!r}); before = set(sys.modules);"
        "import telegraft.compat; telegraft.compat.install(); print(*sorted(set(sys.modules) - before))"
    )
    assert python(tmp_path, "-S", "-c", program).split() == ["telegraft", "telegraft.compat"]


def test_submodule_of_an_alias_is_loaded_once_under_the_import_hook_of_pytest():
    assert import_module("telegraft.spec.language") is import_module("spec.language")
