"""Telegraft and the library `linearizability` are two distributions with one package in common."""

import subprocess
import sys
import venv
import zipfile
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

import harness

ROOT = Path(harness.__file__).parent.parent
LIBRARY = ROOT / "linearizability"


def files_of(project: Path) -> set[str]:
    """The files that the wheel of this project installs."""
    builder = WheelBuilder(str(project))
    return {file.distribution_path for file in builder.recurse_included_files()}


def test_neither_owns_a_file_of_the_other():
    telegraft, library = files_of(ROOT), files_of(LIBRARY)
    assert "linearizability/checker.py" in library
    assert "telegraft_bundled/linearizability/checker.py" in telegraft
    assert "telegraft_bundled.pth" in telegraft
    assert telegraft & library == set()


def test_an_editable_install_has_the_folder_that_the_pth_file_names(tmp_path: Path):
    """Python 3.15 warns at every start about a missing one."""
    (wheel,) = WheelBuilder(str(ROOT)).build(directory=str(tmp_path), versions=["editable"])
    with zipfile.ZipFile(wheel) as archive:
        folder = archive.read("telegraft_bundled.pth").decode().strip()
        assert any(name.startswith(f"{folder}/") for name in archive.namelist())


@pytest.mark.slow
def test_telegraft_has_the_library_after_the_other_one_was_removed(tmp_path: Path):
    build = [sys.executable, "-P", "-m", "pip", "wheel", "--no-index", "--no-deps", "--no-build-isolation", "--quiet"]
    subprocess.run([*build, "--wheel-dir", str(tmp_path), str(ROOT), str(LIBRARY)], check=True, cwd=tmp_path)
    venv.create(tmp_path / "fresh", with_pip=False)
    python = str(tmp_path / "fresh" / "bin" / "python")
    pip = [sys.executable, "-P", "-m", "pip", "--python", python]

    def library() -> Path:
        tell = "import linearizability.checker as checker; print(checker.__file__)"
        done = subprocess.run([python, "-c", tell], check=True, capture_output=True, text=True, cwd=tmp_path)
        return Path(done.stdout.strip()).parent

    wheels = [str(path) for path in tmp_path.glob("*.whl")]
    assert len(wheels) == 2
    subprocess.run([*pip, "install", "--no-index", "--no-deps", "--quiet", *wheels], check=True, cwd=tmp_path)
    assert library().parent.name == "site-packages"
    subprocess.run([*pip, "uninstall", "--yes", "--quiet", "linearizability"], check=True, cwd=tmp_path)
    assert library().parent.name == "telegraft_bundled"
