"""Reads a TOML file that lists known bugs, and installs the versions that it names.

``docs/examples/published_bugs.toml`` is an example. The harness's runs know nothing of this file.

Each table ``[software.NAME]`` is a ``Software``, and each ``[bugs.NAME]`` a ``Bug``, whose ``control`` is a
``Control``. A row is not run unless the adapter's ``version`` begins with that of its software.

``anomalies`` are glob patterns for the keys of ``violations`` in ``verdict.json``. A campaign that ends with any other
violation is a miss. ``processing-stopped`` matches a hang, but not single lost jobs. A finding of crash images is
matched as ``STATE ANOMALY after LAST_CALL: REASON``. A pattern that begins with "!" must match nothing.
"""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Collection
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated

import msgspec

from telegraft.harness.params.base import SYSTEM_FILES
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.config import ConfigError, read_toml

Name = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]*\Z")]
"""Names are also those of folders."""

Variable = Annotated[str, msgspec.Meta(pattern=r"^\w+\Z")]

CONDA_PROGRAMS = ("micromamba", "mamba", "conda")


class Software(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A version of a system, and the packages that provide it."""

    version: str = ""  # the leading components of what ``System.version`` must return; empty for any
    debian: str = ""
    conda: str = ""  # from conda-forge
    pip: str = ""  # for this Python, or for the one that ``conda`` names
    npm: str = ""
    programs: str = "bin"  # a glob pattern for the folder of its programs, within its environment

    def has_version(self, found: str) -> bool:
        return not self.version or f"{found}.".startswith(f"{self.version}.")

    def search_path(self, prefix: Path) -> str:
        """Return the value of PATH that selects this version, if it is installed in ``prefix``."""
        folders = sorted(prefix.absolute().glob(self.programs))
        return os.pathsep.join([*map(str, folders), os.environ.get("PATH", os.defpath)])

    def variables(self, prefix: Path) -> dict[str, str]:
        """Return the environment variables that select this version, if it is installed in ``prefix``."""
        libraries = {"NODE_PATH": str(prefix.absolute() / "node_modules")} if self.npm else {}
        return {"PATH": self.search_path(prefix), **libraries}

    def install_commands(self, prefix: Path) -> list[list[str]]:
        """Return the commands that install it in ``prefix``. There are none for Debian's packages, which need root."""
        folder = str(prefix.absolute())
        commands = []
        if self.conda:
            conda = next(filter(shutil.which, CONDA_PROGRAMS), CONDA_PROGRAMS[0])
            channel = ["--override-channels", "--channel", "conda-forge"]
            commands.append([conda, "create", "--yes", "--quiet", "--prefix", folder, *channel, *self.conda.split()])
        elif self.pip:
            commands.append([sys.executable, "-P", "-m", "venv", folder])
        if self.pip:
            pip = [f"{folder}/bin/python", "-P", "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
            commands.append([*pip, *self.pip.split()])
        if self.npm:
            commands.append(["npm", "install", "--no-audit", "--no-fund", "--prefix", folder, *self.npm.split()])
        return commands

    def install(self, prefix: Path) -> str:
        """Run the install commands. Return what went wrong, or ""."""
        for command in self.install_commands(prefix):
            print(shlex.join(command), file=sys.stderr, flush=True)
            try:
                done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
            except OSError as error:
                return f"cannot run {command[0]}: {error.strerror}"
            if done.returncode:
                print(done.stdout, file=sys.stderr)
                return f"the installation failed with exit code {done.returncode}"
        return ""

    @property
    def advice(self) -> str:
        if self.conda or self.pip or self.npm:
            return "add --install"
        return f"run `apt install {self.debian}`" if self.debian else "put it first on PATH"


class Control(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to change so that the bug cannot occur."""

    software: str = ""  # a fixed version
    flags: str = ""  # a safe mode; they follow the bug's flags
    environment: dict[Variable, str] = {}  # overrides the bug's variables
    seeds: Annotated[int, msgspec.Meta(ge=1)] | None = None  # by default, as many as the bug's campaigns needed


class Bug(msgspec.Struct, forbid_unknown_fields=True):
    title: str
    system: str  # as for ``--system``; a path starts at the file's folder
    software: str  # the affected version
    anomalies: Annotated[list[str], msgspec.Meta(min_length=1)]  # glob patterns; see ``is_among``
    report: str = ""  # the address of the public report
    flags: str = ""  # of ``telegraft harness run``
    environment: dict[Variable, str] = {}  # of the harness, whose nodes inherit it
    control: Control | None = None

    def is_among(self, findings: Collection[str]) -> bool:
        """Return whether one of ``anomalies`` matches a finding, and none that begins with "!" does."""
        matching = [
            pattern
            for pattern in self.anomalies
            if any(fnmatchcase(finding, pattern.removeprefix("!")) for finding in findings)
        ]
        return bool(matching) and not any(pattern.startswith("!") for pattern in matching)


class Catalog(msgspec.Struct, forbid_unknown_fields=True):
    software: dict[Name, Software]
    bugs: Annotated[dict[Name, Bug], msgspec.Meta(min_length=1)]

    def select(self, word: str) -> list[str]:
        """Return the bug with this name, or else those whose names begin with the word: etcd selects etcd-locks."""
        return [word] if word in self.bugs else [name for name in self.bugs if name.startswith(f"{word}-")]


def _convert[T](table: object, kind: type[T], where: str) -> T:
    try:
        return msgspec.convert(table, kind)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{where}: {error}") from None


def load_catalog(path: Path) -> Catalog:
    """Read and check a file of bugs. Raises ``ConfigError``."""
    tables = read_toml(path, "--bugs")
    for section, kind in (("software", Software), ("bugs", Bug)):
        if isinstance(tables.get(section), dict):
            for name, table in tables[section].items():  # msgspec's errors omit the keys of a dictionary
                _convert(table, kind, f"{path}: {section}.{name}")
    catalog = _convert(tables, Catalog, str(path))

    for name, software in catalog.software.items():
        if not Path(software.programs).parts or Path(software.programs).is_absolute():
            raise ConfigError(f"{path}: `programs` of {name} must be a relative path, such as bin")

    for name, bug in catalog.bugs.items():
        control = bug.control or Control()
        if undefined := {bug.software, control.software or bug.software} - catalog.software.keys():
            raise ConfigError(f'{path}: {name} needs a table [software."{min(undefined)}"]')
        if bug.control and not (control.software or control.flags or control.environment):
            raise ConfigError(f"{path}: the control of {name} needs `software`, `flags` or `environment`")
        try:
            shlex.split(bug.flags)
            shlex.split(control.flags)
        except ValueError as error:
            raise ConfigError(f"{path}: the flags of {name} cannot be split: {error}") from None
        if bug.system.endswith(SYSTEM_FILES):
            adapter = path.parent / bug.system
            if not adapter.is_file():
                raise ConfigError(f"{path}: {adapter} does not exist; `system` of {name} is relative to this file")
            bug.system = portable(adapter.resolve())
    return catalog
