"""Writes and reads wrappers: files that tell another process where a test's own adapter class or service is.

A wrapper stands in for a Python file wherever a command takes one, but it is never run. Its first line describes it.
"""

import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType

import msgspec

from linearizability.python_file import run_file
from telegraft.impl.cli.portable_paths import portable
lazy from telegraft.harness.saved_runs import upgrade

FOLDER = "adapters"

LIBRARIES = re.compile(r"/lib(64)?/python3[.\d]*t?(/|\.zip$|$)")
"""Matches the standard library and the installed packages of any Python."""


class Wrapper(msgspec.Struct, frozen=True):
    """What a wrapper stands for: the class ``name`` of a module, or a service."""

    name: str
    module: str
    file: str
    """The module's file, or "" if that is installed or was not recorded."""
    paths: tuple[str, ...]
    """The test's import path."""
    variable: str = ""
    """The module's variable that holds the service."""
    pickled: bytes = b""
    """The service, if no variable holds it."""

    def with_paths(self, convert: Callable[[str], str]) -> Wrapper:
        file = convert(self.file) if self.file else ""
        return msgspec.structs.replace(self, file=file, paths=tuple(map(convert, self.paths)))


def is_installed(path: str) -> bool:
    """Return whether a path belongs to this Python's libraries, which another machine has elsewhere."""
    return path.startswith((sys.prefix, sys.base_prefix)) and LIBRARIES.search(path) is not None


def _has_telegraft(folder: str) -> bool:
    """Return whether a folder has our packages. A replay's subprocesses must not switch to another copy of them."""
    return any(os.path.isfile(Path(folder, package, "__init__.py")) for package in ("telegraft", "linearizability"))


def import_path() -> tuple[str, ...]:
    """Return the part of this process's import path that a wrapper must restore."""
    paths = [path for path in sys.path if not is_installed(path) and not _has_telegraft(path)]
    return tuple(map(os.path.realpath, paths))


def restore_import_path(wrapper: Wrapper) -> None:
    sys.path[:0] = [path for path in wrapper.paths if path not in sys.path]


def import_module_at(file: str, name: str) -> ModuleType:
    """Import the module ``name``. If ``file`` exists, that is its code, even if the import path leads to another."""
    if not os.path.isfile(file) or _source_of(name) == os.path.realpath(file):
        return import_module(name)
    return import_file(file, name)


def import_file(file: str, name: str) -> ModuleType:
    """Run a file as the module ``name``. Like a script, it can import the modules beside it."""
    folder = None if "." in name else Path(file).absolute().parent
    return run_file(file, name, folder, as_script=True)


def _source_of(module: str) -> str:
    """Return the file that an import of a module runs, or ""."""
    with suppress(ModuleNotFoundError, ValueError):  # its package is missing, or ``import_file`` has loaded it
        spec = find_spec(module)
        if spec and spec.origin:
            return os.path.realpath(spec.origin)
    return ""


def write_wrapper(wrapper: Wrapper, out: Path) -> Path:
    """Write the file below ``out``, and return its path. If it is in the project, it moves with the project."""
    home = (out / FOLDER).resolve()

    def from_wrapper(path: str) -> str:
        is_outside = os.path.isabs(portable(path)) or os.path.isabs(portable(home))
        return path if is_outside else os.path.join(os.pardir, os.path.relpath(path, home))

    content = b"# " + msgspec.json.encode(wrapper.with_paths(from_wrapper)) + b"\n"
    path = home / _digest(content) / f"{wrapper.name}.py"
    path.parent.mkdir(parents=True, exist_ok=True)
    unfinished = path.with_suffix(f".{os.getpid()}")
    unfinished.write_bytes(content)
    return unfinished.replace(path)


def read_wrapper(file: Path) -> Wrapper | None:
    """Return what a file imports, with absolute paths, or None if it is no wrapper."""
    if not is_wrapper_path(file) or not file.is_file():
        return None
    content = file.read_bytes()
    if file.parent.name != _digest(content):
        return None

    wrapper = msgspec.convert(upgrade.wrapper_file(file.stem, content.decode()), Wrapper)
    wrapper = wrapper.with_paths(lambda path: os.path.normpath(file.resolve().parent / path))
    paths = [path for path in wrapper.paths if not LIBRARIES.search(path) and not _has_telegraft(path)]
    return msgspec.structs.replace(wrapper, paths=tuple(paths))


def is_wrapper_path(file: Path) -> bool:
    return file.match(f"{FOLDER}/{'[0-9a-f]' * 12}/*.py")


def _digest(content: bytes) -> str:
    return blake2b(content, digest_size=6).hexdigest()
