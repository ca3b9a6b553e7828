"""Describes what this release stores, so that a test notices a format that changes without a new version.

The description is derived from the code: the fields of stored records, binary layouts, SQL definitions, file names and
version numbers. ``make generate`` records it, until ``docs/reference/compatibility.md`` lists the format as released.
"""

import ast
import importlib
import re
import struct
import sys
import tomllib
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from types import ModuleType, UnionType
from typing import Any, NamedTuple, Union, get_args, get_origin, get_type_hints

import msgspec

from telegraft.impl.chat.commands import SCHEMA_VERSION, Reply, Write, WriteInSteps
from telegraft.impl.chat.store.logical_state import LogicalTable
from telegraft.impl.runtime.formats import FORMAT

ROOT = Path(__file__).resolve().parents[2]
FOLDER = ROOT / "harness" / "tests" / "formats"
TABLE = ROOT / "docs" / "reference" / "compatibility.md"

STORING_PACKAGES = ("impl/storage", "impl/chat/store")
STORING_MODULES = (
    "telegraft.impl.chat.commands.batch_entry",
    "telegraft.impl.chat.search_index",
    "telegraft.impl.chat.secrets",
    "telegraft.impl.embedded.records",
    "telegraft.impl.node.disk.state_marker",
)

CONSTANT_NAME = re.compile(r"(.*_)?(FORMATS?|VERSION|SCHEMA|MAGIC|FILE|FOLDER|NAME|SUFFIX|ALIGNMENT_BYTES)")
SQL_DEFINITION = re.compile(r"\s*(CREATE|ALTER) ")
ARRAY_RECORD = re.compile(r"(?P<name>\w+)\((?P<fields>.*)\) tag=(?P<tag>\S+) array=True")
FIELD = re.compile(r"(\w+): (.*?)(?: = (.*?))?(?=, \w+: |$)")  # its name, type and default
RELEASED_ROW = re.compile(r"^\| (\d+) \| (\d+\.\S+) \| *([^ |]+)", re.MULTILINE)

RECORDED_NAMES = {
    "ADDED_TABLES": "FORMAT_2_TABLES",
    "FORMAT_2_USER_VERSION": "FORMAT_2_VERSION",
    "FORMAT_3_USER_VERSION": "FORMAT_3_VERSION",
    "FORMAT_4_USER_VERSION": "FORMAT_4_VERSION",
    "FORMAT_5_USER_VERSION": "FORMAT_5_VERSION",
}
"""The names under which renamed constants are described, because a released description never changes."""


class Release(NamedTuple):
    """A format, the first version that wrote it, and the lines of its description."""

    format: int
    version: str
    lines: frozenset[str] = frozenset()


class ReleasedCommit(NamedTuple):
    """A row of the manual's table of formats that names a commit."""

    format: int
    version: str
    commit: str


LAST_UNDESCRIBED = Release(5, "0.2.0")


def _describe_type(kind: Any, lines: set[str]) -> str:
    """Return a type's name, and add a line for each record in it."""
    if arguments := get_args(kind):
        names = [_describe_type(argument, lines) for argument in arguments]
        if get_origin(kind) in (Union, UnionType):
            return " | ".join(sorted(names))
        return f"{get_origin(kind).__name__}[{', '.join(names)}]"
    if not isinstance(kind, type):
        return repr(kind)

    if issubclass(kind, msgspec.Struct):
        config = kind.__struct_config__
        fields = [_describe_field(field, lines) for field in msgspec.structs.fields(kind)]
        lines.add(f"{kind.__name__}({', '.join(fields)}) tag={config.tag} array={config.array_like}")
    elif hasattr(kind, "_fields"):
        fields = [f"{name}: {_describe_type(hint, lines)}" for name, hint in get_type_hints(kind).items()]
        lines.add(f"{kind.__name__}({', '.join(fields)})")
    return kind.__name__


def _describe_field(field: msgspec.structs.FieldInfo, lines: set[str]) -> str:
    default = "" if field.default is msgspec.NODEFAULT else f" = {field.default!r}"
    return f"{field.encode_name}: {_describe_type(field.type, lines)}{default}"


def _is_record(value: Any, module: ModuleType) -> bool:
    """Whether a module defines this as a stored struct. Those are arrays, or objects with a format number."""
    if not isinstance(value, type) or not issubclass(value, msgspec.Struct) or value.__module__ != module.__name__:
        return False
    return value.__struct_config__.array_like or "format" in value.__struct_fields__


def _describe_module(module: ModuleType, lines: set[str]) -> None:
    for identifier, value in vars(module).items():
        name = RECORDED_NAMES.get(identifier, identifier)
        if _is_record(value, module):
            _describe_type(value, lines)
        elif isinstance(value, struct.Struct):
            lines.add(f"{name} = struct {value.format}")
        elif CONSTANT_NAME.fullmatch(name) and isinstance(value, int | str | bytes):
            lines.add(f"{name} = {value!r}")
        elif isinstance(value, tuple) and value and isinstance(value[0], LogicalTable):
            lines.add(f"{name} = {', '.join(table.name for table in value)}")  # snapshots depend on the order

    for node in ast.walk(ast.parse(Path(str(module.__file__)).read_text(encoding="utf-8"))):
        if SQL_DEFINITION.match(text := _text_of(node)):
            lines.add(" ".join(re.sub(r"--.*", "", text).split()))


def _text_of(node: ast.AST) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(_text_of(part) or "{}" for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def current() -> Release:
    """Describe the code as it is."""
    lines = {f"SCHEMA_VERSION = {SCHEMA_VERSION}"}
    _describe_type(Write | WriteInSteps | Reply, lines)  # replies are stored for retries
    files = [file.relative_to(ROOT) for package in STORING_PACKAGES for file in (ROOT / package).rglob("[!_]*.py")]
    files = [file for file in files if "tests" not in file.parts]
    for name in (*STORING_MODULES, *(".".join(("telegraft", *file.with_suffix("").parts)) for file in files)):
        _describe_module(importlib.import_module(name), lines)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    return Release(FORMAT, project["version"], frozenset(lines))


def recorded() -> list[Release]:
    """Return the recorded formats, the oldest first. Each is in a file ``FORMAT-VERSION.txt``."""
    releases = [LAST_UNDESCRIBED]
    for file in FOLDER.glob("*.txt"):
        number, _, version = file.stem.partition("-")
        releases.append(Release(int(number), version, frozenset(file.read_text(encoding="utf-8").splitlines())))
    return sorted(releases)


def released_commits() -> list[ReleasedCommit]:
    """Return the releases that the manual lists, the oldest first."""
    rows = RELEASED_ROW.findall(TABLE.read_text(encoding="utf-8"))
    releases = [ReleasedCommit(int(number), version, commit) for number, version, commit in rows]
    return sorted(releases, key=lambda release: (release.format, _numbers(release.version)))


def last_released() -> int:
    """Return the newest released format: this one if the manual names its commit, and otherwise the one before."""
    has_commit = any(release.format == FORMAT for release in released_commits())
    return FORMAT if has_commit else FORMAT - 1


def _numbers(version: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", version)[:3]]


def _can_read(new: re.Match[str], old: re.Match[str]) -> bool:
    """Whether a record decodes what an older one has stored: it may only gain types, and last fields with defaults."""
    if new.group("name", "tag") != old.group("name", "tag"):
        return False
    fields = FIELD.findall(new["fields"])
    old_fields = FIELD.findall(old["fields"])
    if len(fields) < len(old_fields):
        return False

    for (name, types, default), (old_name, old_types, old_default) in zip(fields, old_fields, strict=False):
        lost_types = set(re.findall(r"\w+", old_types)) - set(re.findall(r"\w+", types))
        if name != old_name or lost_types or old_default not in ("", default):
            return False
    return all(default for _, _, default in fields[len(old_fields) :])


def _unreadable(before: Release, after: Release) -> Iterator[str]:
    """Yield the records of one format that the next cannot decode."""
    records = [*filter(None, map(ARRAY_RECORD.fullmatch, after.lines))]
    for old in filter(None, map(ARRAY_RECORD.fullmatch, sorted(before.lines))):
        if not any(_can_read(new, old) for new in records):
            yield old.string


def problems(now: Release, releases: list[Release]) -> Iterator[str]:
    """Yield each way in which the code or the records break the rules: a new format has a new version, and reads the
    records of the one before."""
    for before, after in pairwise(releases):
        if after.format <= before.format:
            yield f"format {before.format} is recorded already: raise FORMAT in impl/runtime/formats.py"
        if _numbers(after.version) <= _numbers(before.version):
            yield f"format {after.format} needs a version above {before.version}: raise it in pyproject.toml"

    previous, newest = releases[-2:]
    for line in _unreadable(previous, newest):
        yield f"format {previous.format} stores this record, so only append fields with defaults to it: {line}"
    if now.format != newest.format:
        yield f"format {now.format} is not recorded: run make generate"
    elif now.lines != newest.lines:
        changes = [f"{'+' if line in now.lines else '-'} {line}" for line in sorted(now.lines ^ newest.lines)]
        remedy = "run make generate"
        if now.format <= last_released():
            remedy = "it is released, so raise FORMAT in impl/runtime/formats.py (see CONTRIBUTING.md)"
        yield "\n".join([f"format {now.format} has changed: {remedy}", *changes])
    if _numbers(now.version) < _numbers(newest.version):
        yield f"version {now.version} is older than format {newest.format}"


def main() -> None:
    now = current()
    is_released = now.format <= last_released()
    releases = recorded()
    if not is_released:
        releases = [release for release in releases if release.format != now.format] + [now]
    if errors := list(problems(now, releases)):
        sys.exit("\n".join(errors))
    if is_released or now in recorded():
        return

    print(f"Describing format {now.format}, which {TABLE.name} does not list as released")
    for outdated in FOLDER.glob(f"{now.format}-*.txt"):
        outdated.unlink()
    (FOLDER / f"{now.format}-{now.version}.txt").write_text("\n".join(sorted(now.lines)) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
