"""Gives the separate distribution the version of the Telegraft checkout around it. Only the build runs this."""

import tomllib
from pathlib import Path

UNKNOWN_VERSION = "0+unknown"
"""For a copy of this folder outside of a checkout. A source distribution has its version in ``PKG-INFO``."""


def version() -> str:
    file = Path(__file__).resolve().parents[1] / "pyproject.toml"
    if not file.is_file():
        return UNKNOWN_VERSION
    project = tomllib.loads(file.read_text(encoding="utf-8")).get("project", {})
    return str(project["version"]) if project.get("name") == "telegraft" else UNKNOWN_VERSION
