"""Defines the tables ``[action.NAME]`` of a service's file, and turns them into faults of its adapter."""

import os
import re
from collections.abc import Iterator, Mapping
from itertools import pairwise

from pydantic import BaseModel, ConfigDict

from telegraft.harness.faults.families.adapter_fault import NAME, AdapterFault
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.params.base import RESERVED_FAULT_NAMES
from telegraft.harness.systems.service.value_types import Location, Words

SHELLS = ("sh", "bash", "dash", "ksh", "zsh")

SCRIPT_OPTION = re.compile(r"-[A-Za-z]*c[A-Za-z]*")
OPTION_WITH_VALUE = re.compile(r"[-+][A-Za-z]*[oO]")


class Action(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)

    run: Words = []
    """A command that runs while its member is up, in the folder of the TOML file. It succeeds if it exits with 0 within
    ``patience_s``. Beside ``while_down``, it runs just before the stop, and may make the member exit."""

    while_down: Words = []
    """Such a command that runs between a stop and a start of its member. It may destroy the member's data."""

    @property
    def commands(self) -> dict[str, list[str]]:
        """Those that the table has, by their keys."""
        return {key: getattr(self, key) for key in ACTION_KEYS if key in self.model_fields_set}


ACTION_KEYS = tuple(Action.model_fields)


def action_mistakes(actions: Mapping[str, Action]) -> Iterator[tuple[Location, str]]:
    for name, action in actions.items():
        if not NAME.fullmatch(name):
            rule = "use lower-case letters, digits and dashes, and begin with a letter"
            yield ["action", name], f"{name!r} cannot be the name of an action; {rule}"
        if name in RESERVED_FAULT_NAMES:
            owner = "is a built-in fault family" if name in FAMILIES else "is reserved"
            yield ["action", name], f"the name {name} {owner}; rename the action"
        if not action.commands:
            yield ["action", name], f"give the action {name} a `run`, a `while_down` or both"
        for key, words in action.commands.items():
            if not words:
                yield ["action", name, key], f"`{key}` is empty; give a command, or remove the key"


def with_nounset(words: list[str]) -> list[str]:
    """Make an unset variable an error in the script of ``sh -c``, where ``$NODEDIR/data`` would be the host's /data."""
    for at, word in enumerate(words):  # ``env`` or ``timeout`` may come first
        if os.path.basename(word) in SHELLS and (options := _options_before_script(words[at + 1 :])) is not None:
            place = at + 1 + options
            return [*words[:place], "-u", *words[place:]]
    return words


def _options_before_script(arguments: list[str]) -> int | None:
    """Count a shell's arguments before ``-c``. Return None if it runs a file, which has options of its own."""
    for at, (before, word) in enumerate(pairwise(["", *arguments])):
        if SCRIPT_OPTION.fullmatch(word):
            return at
        if not word.startswith(("-", "+")) and not OPTION_WITH_VALUE.fullmatch(before):
            break
    return None


def action_commands(actions: Mapping[str, Action]) -> dict[tuple[str, ...], list[str]]:
    """Return all commands, by their places in the file."""
    return {("action", name, key): words for name, one in actions.items() for key, words in one.commands.items()}


def method_name(place: tuple[str, ...]) -> str:
    """Return the name of the adapter's method that runs the command at this place. Saved runs have it."""
    return ".".join(place)


def declared_faults(actions: Mapping[str, Action]) -> Iterator[AdapterFault]:
    for name, action in actions.items():
        methods = {key: method_name(("action", name, key)) for key in action.commands}
        yield AdapterFault(name, run=methods.get("run", ""), while_down=methods.get("while_down", ""), by_default=True)
