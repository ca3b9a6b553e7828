"""Every kind of Python file that a user names is read in the same way."""

import os
import sys
from importlib.util import find_spec

import pytest

from linearizability import models
from linearizability.model import ModelError
from telegraft.harness.simulation.service.diagnosis import ServiceUnusable
from telegraft.harness.simulation.service.loading import load_service
from telegraft.harness.systems import registry
from telegraft.harness.systems.service.workload_file import WorkloadUnusable, load_workload
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.model_checks.model_source import load_model

LOADERS = {
    "adapter": (lambda file: registry.load(str(file)), registry.SystemUnusable),
    "workload": (lambda file: load_workload(file.name, file.parent, ()), WorkloadUnusable),
    "service": (lambda file: load_service(str(file)), ServiceUnusable),
    "protocol": (load_model, ExplorerError),
    "model": (lambda file: models.find(f"{file}:Mine"), ModelError),
}

ADAPTER = "from telegraft.harness.systems.adapters.redis import Redis\nclass Mine(Redis): pass\n"

each_kind = pytest.mark.parametrize("kind", LOADERS)


@pytest.fixture(autouse=True)
def own_imports(monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.setattr(sys, "meta_path", sys.meta_path.copy())
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    monkeypatch.delitem(sys.modules, "colorsys", raising=False)
    yield
    for name in ("depot_limits", "colorsys"):
        sys.modules.pop(name, None)


def error_of(kind, file, source):
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(source.encode())
    os.utime(file, (1, 1))  # so that cached bytecode would seem current
    load, error = LOADERS[kind]
    with pytest.raises(error) as raised:
        load(file)
    return str(raised.value)


@each_kind
def test_file_imports_the_module_beside_it(kind, tmp_path):
    (tmp_path / "depot_limits.py").write_text("WORD = 'crates'")
    assert "crates" in error_of(kind, tmp_path / "depot.py", "import depot_limits\nraise OSError(depot_limits.WORD)")


@each_kind
def test_only_the_neighbor_of_a_service_hides_an_installed_module(kind, tmp_path):
    (tmp_path / "colorsys.py").write_text("raise OSError('shadowed')")
    message = error_of(kind, tmp_path / "depot.py", "import colorsys")
    assert ("shadowed" in message) == (kind == "service")


@each_kind
def test_error_in_a_file_from_windows_names_its_line(kind, tmp_path):
    message = error_of(kind, tmp_path / "depot.py", "\ufeff" + "\r\n" * 40 + "1 / 0\r\n")
    assert "ZeroDivisionError" in message
    assert ("depot.py:41" if kind == "service" else "line 41") in message


@each_kind
def test_exit_of_the_file_is_an_error(kind, tmp_path):
    assert "depot.py" in error_of(kind, tmp_path / "depot.py", "raise SystemExit(0)")


@each_kind
def test_each_load_runs_the_current_text_of_the_named_file(kind, tmp_path):
    for folder, word in (("a", "apples"), ("a", "lemons"), ("b", "grapes")):
        assert word in error_of(kind, tmp_path / folder / "depot.py", f"raise OSError({word!r})")


def test_linked_adapter_imports_the_module_beside_its_target(tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "real" / "depot_limits.py").touch()
    (tmp_path / "real" / "depot.py").write_text("import depot_limits\n" + ADAPTER)
    (tmp_path / "link.py").symlink_to(tmp_path / "real" / "depot.py")
    assert registry.load(str(tmp_path / "link.py")).__module__ == "telegraft_system_link"


def test_adapter_imports_the_library_that_it_is_named_after(tmp_path):
    (tmp_path / "colorsys.py").write_text("from colorsys import rgb_to_hls\n" + ADAPTER)
    assert registry.load(str(tmp_path / "colorsys.py")).__name__ == "Mine"


def test_adapter_is_not_taken_for_a_missing_library_of_its_name(tmp_path):
    assert "No module named 'depot'" in error_of("adapter", tmp_path / "depot.py", "import depot")

    (tmp_path / "other.py").write_text(ADAPTER)
    registry.load(str(tmp_path / "other.py"))
    assert find_spec("depot") is None


def test_adapter_can_put_its_folder_first_on_the_import_path(tmp_path):
    (tmp_path / "colorsys.py").write_text("raise OSError('vendored')")
    source = f"import sys\nhere = {str(tmp_path)!r}\nif here not in sys.path: sys.path.insert(0, here)\nimport colorsys"
    assert "vendored" in error_of("adapter", tmp_path / "depot.py", source)
