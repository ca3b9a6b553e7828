"""``pyproject.toml`` is the only source of the version."""

import re
import shutil
import tarfile

import pytest
from hatchling.builders.sdist import SdistBuilder

from telegraft.harness.tests.installation import PROJECT, ROOT

VERSION = PROJECT["version"]


def version_of(project):
    return SdistBuilder(str(project)).metadata.version


@pytest.fixture
def checker(tmp_path):
    """A copy of the files that describe the checker's distribution."""
    folder = tmp_path / "linearizability"
    folder.mkdir()
    for name in ("pyproject.toml", "README.md", "build_version.py"):
        shutil.copy(ROOT / "linearizability" / name, folder)
    return folder


def test_checker_has_the_version_of_telegraft():
    assert version_of(ROOT / "linearizability") == VERSION


def test_raised_version_reaches_the_source_distribution_of_the_checker(checker, tmp_path):
    (tmp_path / "pyproject.toml").write_text('project = {name = "telegraft", version = "98.7.6"}')
    (path,) = SdistBuilder(str(checker)).build(directory=str(tmp_path / "dist"))
    with tarfile.open(path) as archive:
        (checker / "PKG-INFO").write_bytes(archive.extractfile("linearizability-98.7.6/PKG-INFO").read())

    (tmp_path / "pyproject.toml").unlink()
    assert version_of(checker) == "98.7.6"


def test_copy_of_the_checker_does_not_take_the_version_of_another_project(checker, tmp_path):
    assert version_of(checker) == "0+unknown"
    (tmp_path / "pyproject.toml").write_text('project = {name = "other", version = "98.7.6"}')
    assert version_of(checker) == "0+unknown"


def test_image_tags_name_the_current_version():
    """kubectl applies a manifest as it is, so its tag cannot be derived."""
    files = [*ROOT.glob("deploy/**/*.y*ml"), *ROOT.glob("docs/operations/*.md")]
    tags = [
        (file, tag) for file in files for tag in re.findall(r"\btelegraft:(\d+\.[\w.]*\w)", file.read_text("utf-8"))
    ]
    assert tags
    for file, tag in tags:
        assert tag == VERSION, f"write telegraft:{VERSION} in {file.relative_to(ROOT)}"
