"""Identifies the software that determines the bytes of a simulated run, for replays and for Dask workers."""

import platform
import sqlite3
from collections.abc import Mapping
from functools import cache
from hashlib import blake2b
from importlib import import_module, metadata
from pathlib import Path

lazy from telegraft.harness.systems.service.workload_file import python_files

LIBRARIES = ("trio", "httpx2", "pydantic", "msgspec", "wsproto", "prometheus-client", "argon2-cffi")
"""The libraries that affect what is sent, or when."""

FILE = "the file "


def differences(there: Mapping[str, str], here: Mapping[str, str]) -> list[str]:
    """Describe each version that differs between another installation and this one."""
    return [
        f"{name} is {there.get(name)} there and {ours} here" for name, ours in here.items() if there.get(name) != ours
    ]


def versions(program: str) -> dict[str, str]:
    """Return the versions of everything that determines a run besides its plan, including the file ``program``."""
    if not program:
        return _loaded_versions()

    files = [Path(program)]
    if program.endswith(".toml"):
        files += python_files(Path(program))
    digests = {}
    for file in files:
        namesakes = [other for other in files if other.name == file.name]
        digests[FILE + file.name] = _digest(namesakes) if all(map(Path.is_file, namesakes)) else "missing"
    return _loaded_versions() | digests


@cache  # a worker keeps running the code that it has loaded, even if the files change
def _loaded_versions() -> dict[str, str]:
    packages = [*(f"telegraft.{name}" for name in ("spec", "impl", "model_checks", "harness")), "linearizability"]
    roots = [Path(import_module(name).__path__[0]) for name in packages]
    files = [
        file for root in roots for file in sorted(root.rglob("*.py")) if "tests" not in file.relative_to(root).parts
    ]
    return {
        "Telegraft": metadata.version("telegraft"),
        "the digest of Telegraft's source": _digest(files),
        "Python": platform.python_version(),
        "SQLite": sqlite3.sqlite_version,
        **{name: metadata.version(name) for name in LIBRARIES},
    }


def _digest(files: list[Path]) -> str:
    return blake2b(b"\0".join(file.read_bytes() for file in files), digest_size=6).hexdigest()
