"""Lists what each schema version of the chat's commands contains, so that a released version never changes.

``make generate`` rewrites the lines of the unreleased version.
"""

import sys
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from telegraft.dev.compatibility.stored_formats import ROOT, last_released
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import DECLARATIONS, SCHEMA_VERSION, UNKNOWN, WriteInSteps, schema_of
from telegraft.impl.runtime.formats import CHAT_VERSIONS, FORMAT

LIST = ROOT / "impl" / "chat" / "commands" / "tests" / "released_commands.txt"

HEADER = """\
# What nodes know since which version: each query, and each field, kind and version of the rules of a write.
# `make generate` writes this file. It never changes the lines of a released version.
"""


def released_version() -> int:
    """Return the schema version of the last release."""
    return CHAT_VERSIONS[last_released()].commands


def current() -> dict[str, int]:
    """Return each thing that this release's nodes know, with its version."""
    versions = {f"WriteInSteps.{field}": commands.STEPS_SINCE for field in WriteInSteps.__struct_fields__}
    versions["WriteInSteps.rules_version"] = commands.RULES_V6
    for command, declared in DECLARATIONS.items():
        if declared.is_write:
            versions.update(_parts_of(command))
        else:
            versions[command.__name__] = declared.since
    return versions


def _sample(command: Any, /, **arguments: object) -> Any:
    """Return a command with these arguments, and with the oldest values in its other fields."""
    required: dict[str, object] = {field.name: None for field in msgspec.structs.fields(command) if field.required}
    for field, values in DECLARATIONS[command].values.items():
        required[field] = min(values.since, key=values.since.__getitem__)
    return command(**{**required, **arguments})


def _parts_of(write: Any) -> Iterator[tuple[str, int]]:
    """Yield the fields, kinds and rules of a type of write, each with the version of an entry that has it."""
    name = write.__name__
    versioned = DECLARATIONS[write].values
    samples = {name: _sample(write)}
    if "kind" in versioned:
        samples = {f"{name} {kind}": _sample(write, kind=kind) for kind in versioned["kind"].since}
        yield from ((label, schema_of(sample)) for label, sample in samples.items())

    for field in msgspec.structs.fields(write):
        values = versioned.get(field.name)
        if values is None or field.name == "kind":
            yield f"{name}.{field.name}", DECLARATIONS[write].since
        elif values.others != UNKNOWN:
            yield f"{name}.{field.name}", values.others
        else:  # it has a fixed set of values
            for value in values.since.keys() - {field.default}:
                yield f"{name}.{field.name} {value}", values.since[value]

    for label, sample in samples.items():
        for rules in commands.RULES_VERSIONS:
            logged = commands.with_step_limit(sample, step_limit=1, rules_version=rules)
            if isinstance(logged, WriteInSteps):
                yield f"{label} under rules {logged.rules_version or commands.STEPS_SINCE}", schema_of(logged)


def recorded() -> dict[str, int]:
    lines = [line for line in LIST.read_text(encoding="utf-8").splitlines() if not line.startswith("#")]
    return {name: int(version) for version, name in (line.split(" ", 1) for line in lines)}


def problems(now: Mapping[str, int], record: Mapping[str, int], released: int) -> Iterator[str]:
    """Yield each change to a version up to ``released``, and each addition that has a wrong version."""
    frozen = {name: version for name, version in record.items() if version <= released}
    for name, version in frozen.items():
        if name not in now:
            yield f"{name} was released in version {version}, and must stay"
        elif now[name] != version:
            yield f"{name} was released in version {version}, not {now[name]}"

    added = [name for name in now if name not in frozen]
    following = released + 1
    for name in added:
        if now[name] != following:
            yield f"impl/chat/commands/declarations: {name} is new, so give it the version {following}"
    if added and following > SCHEMA_VERSION:
        number = max(FORMAT, last_released() + 1)
        yield f"impl/runtime/formats.py: give format {number} commands={following}"


def main() -> None:
    now = current()
    if errors := list(problems(now, recorded(), released_version())):
        sys.exit("\n".join(errors))
    ordered = sorted((version, name) for name, version in now.items())
    LIST.write_text(HEADER + "".join(f"{version} {name}\n" for version, name in ordered), encoding="utf-8")


if __name__ == "__main__":
    main()
