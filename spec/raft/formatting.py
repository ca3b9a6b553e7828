"""Format values of the specification for descriptions of violated properties."""

from __future__ import annotations

from spec.raft.state import NOBODY, Command, Configuration, Entry, Id, Log, Value


def value_text(value: Value) -> str:
    if isinstance(value, Command):
        return f"command {value.number} of client {value.client}"
    if isinstance(value, Configuration):
        return f"the configuration {group_text(value)}"
    return f"value {value}" if isinstance(value, int) else str(value)


def group_text(configuration: Configuration) -> str:
    """Format a configuration as ``{1 2 3}``, or a joint one as ``{1 2 & 1 2 3}`` with the new voters first."""
    names = [" ".join(map(str, voters)) for voters in (configuration.voters, configuration.outgoing) if voters]
    return "{" + " & ".join(names) + "}"


def entry_text(index: int, entry: Entry) -> str:
    return f"entry {index} ({value_text(entry.value)}, term {entry.term})"


def entry_at(log: Log, index: int) -> str:
    return entry_text(index, log[index - 1]) if index <= len(log) else f"no entry {index}"


def server_text(server: Id) -> str:
    return f"server {server}" if server != NOBODY else "nobody"


def first_difference(one: Log, other: Log) -> int:
    """Return the first index at which two logs differ."""
    pairs = enumerate(zip(one, other, strict=False), 1)
    return next((index for index, (a, b) in pairs if a != b), min(len(one), len(other)) + 1)
