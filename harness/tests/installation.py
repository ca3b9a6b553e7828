"""Installs the wheel as a user would, but offline, and once for all workers of a test run.

The installation sees only the dependencies that ``pyproject.toml`` declares. They are links into the environment of the
tests, so their bytecode is cached there.
"""

import csv
import fcntl
import os
import shutil
import subprocess
import sys
import tomllib
import venv
from importlib import metadata
from pathlib import Path

from hatchling.builders.wheel import WheelBuilder
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
REQUIRED = PROJECT["dependencies"]
EXTRAS = PROJECT["optional-dependencies"]

NOT_INHERITED = ("TELEGRAFT_", "PYTEST_", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "PYTHONPYCACHEPREFIX")

USER_MODULES = dict.fromkeys(("impl.py", "harness.py", "model_checks.py", "spec/constants.py"), "OWNER = 'user'")
"""Files of a user's project that have the names of the checkout's packages."""


def distributions_for(requirements):
    """Return the names of all distributions that pip installs for these requirements."""
    needed = set()
    waiting = [Requirement(line) for line in requirements]
    while waiting:
        requirement = waiting.pop()
        name = canonicalize_name(requirement.name)
        for extra in ("", *requirement.extras):
            if (name, extra) not in needed:
                needed.add((name, extra))
                indirect = map(Requirement, metadata.requires(name) or ())
                waiting += [each for each in indirect if not each.marker or each.marker.evaluate({"extra": extra})]
    return {name for name, _ in needed}


def link_distributions(names, folder):
    """Make the packages and the metadata of installed distributions appear in ``folder``."""
    targets = {}
    for distribution in map(metadata.distribution, names):
        rows = csv.reader(distribution.read_text("RECORD").splitlines())
        entries = {row[0].partition("/")[0] for row in rows} - {"..", "__pycache__"}
        targets |= {entry: distribution.locate_file(entry) for entry in entries}
    for entry, target in targets.items():
        (folder / entry).symlink_to(target)


def build_wheel(project, folder):
    (wheel,) = WheelBuilder(str(project)).build(directory=str(folder), versions=["standard"])
    return Path(wheel)


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


def site_packages(environment):
    (folder,) = environment.glob("lib/*/site-packages")
    return folder


def pip(environment, *arguments):
    command = [sys.executable, "-P", "-m", "pip", "--quiet", "--disable-pip-version-check", "--python", environment]
    subprocess.run([*command, *arguments], check=True, cwd=environment)


def create_environment(folder, *wheels):
    """Create a virtual environment with the runtime dependencies and these wheels."""
    venv.create(folder, symlinks=True)
    if wheels:
        pip(folder, "install", "--no-index", "--no-deps", "--no-compile", *wheels)
    link_distributions(distributions_for(REQUIRED), site_packages(folder))


def activated(environment, *search_path):
    """Return the environment variables of a shell in which a virtual environment is active."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith(NOT_INHERITED)}
    variables["PATH"] = f"{environment / 'bin'}{os.pathsep}{os.environ['PATH']}"
    if search_path:
        variables["PYTHONPATH"] = os.pathsep.join(map(str, search_path))
    return variables


class Installation:
    """The wheel, installed without extras. Tests share it, and must not change it."""

    def __init__(self, folder):
        self._folder = folder
        (self.wheel,) = self._once("wheel", lambda part: build_wheel(ROOT, part)).iterdir()
        self._environment = self._once("plain", lambda part: create_environment(part, self.wheel))
        self.packages = site_packages(self._environment)

    def variables(self, *search_path):
        """Return the environment variables with which ``telegraft`` and ``python`` are those of the installation."""
        return activated(self._environment, *search_path)

    def variables_as_target(self, cwd, *search_path):
        """As after ``pip install --target``: the files are on a relative PYTHONPATH."""

        def create(environment):
            venv.create(environment, symlinks=True)
            script = Path(shutil.copy(self._environment / "bin/telegraft", environment / "bin"))
            script.write_text(script.read_text().replace(str(self._environment), str(environment)))

        return activated(self._once("empty", create), *search_path, os.path.relpath(self.packages, cwd))

    def addition(self, name):
        """Return a folder for the search path that adds an extra, or another distribution such as pytest."""

        def create(folder):
            link_distributions(distributions_for(EXTRAS.get(name, [name])) - distributions_for(REQUIRED), folder)

        return self._once(f"with-{name}", create)

    def _once(self, name, create):
        """Return the folder of a part. The first process that needs it fills it, while the others wait."""
        part = self._folder / name
        done = self._folder / f"{name}.done"
        with (self._folder / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not done.exists():
                shutil.rmtree(part, ignore_errors=True)  # after a failed attempt
                part.mkdir()
                create(part)
                done.touch()
        return part
