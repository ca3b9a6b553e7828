"""Finds the servers, in-flight messages and actors of a specification, for presenting its traces.

A specification may implement any method of ``NarrationHooks``. For the others, these conventions apply:

    server_names    positions in the state's ``servers``, from 1; else the constants' ``servers`` (a count or ids)
    in_flight       the state's ``messages``: a tuple or set of messages, or of (message, count) pairs
    message_ends    the message's fields named in ``SOURCE_FIELDS`` and ``DEST_FIELDS``
    message_label   a field named in ``KIND_FIELDS``; else the class name
    message_fate    Drop... and Lose... actions without a server lose it, Duplicate... duplicates it; others receive it
    actor           a field named in ``ACTOR_FIELDS``; else the message's destination; else the first server id
    describe        the action's text without its message
    missed          the first sentence of the property's docstring, with the offending servers
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from types import ModuleType
from typing import Any, NamedTuple, Protocol

from telegraft.model_checks.explorer.notation import (
    action_name,
    action_parameters,
    action_text,
    brief_text,
    fields_of,
    non_default_fields,
    text_of,
)


class ModelInstance(NamedTuple):
    """A specification with its constants, and the name of the profile that they come from."""

    profile: str
    specification: Any
    constants: Any

    def specification_name(self) -> str:
        """Return the label of the specification's module or class. Saved paths store it, so it must not change."""
        if isinstance(self.specification, ModuleType):
            return str(getattr(self.specification, "_SAVED_AS", _label(self.specification.__name__)))
        kind = type(self.specification)
        return f"{_label(kind.__module__)}.{kind.__qualname__}"


def _label(module: str) -> str:
    return module.removeprefix("telegraft.")


class NarrationHooks(Protocol):
    """Optional methods that make a specification's traces more readable. None affects the explorer's results."""

    def server_names(self, constants: Any) -> Mapping[Any, str]:
        """Return the display name of each server id, in the left-to-right order of the sequence diagram."""
        ...

    def in_flight(self, constants: Any, state: Any) -> Iterable[Any]:
        """Return the messages in flight in a state, listing a duplicated message once per copy."""
        ...

    def message_ends(self, constants: Any, message: Any) -> tuple[Any, Any]:
        """Return the ids of the message's source and destination."""
        ...

    def message_label(self, constants: Any, message: Any) -> str:
        """Return a short label for the arrow that represents the message in the sequence diagram."""
        ...

    def message_fate(self, constants: Any, action: Any) -> str:
        """Return what the action does to its message: "received", "lost" or "duplicated"."""
        ...

    def actor(self, constants: Any, action: Any) -> Any:
        """Return the id of the server that takes the action, or None if the network does."""
        ...

    def describe(self, constants: Any, action: Any) -> str:
        """Return a phrase for the action to follow the acting server's name, such as "asks server 2 for its vote"."""
        ...

    def missed(self, constants: Any, name: str, before: Any, state: Any) -> str:
        """Describe how ``state``, or the step to it, violates the named property."""
        ...

    def absent_action_names(self, constants: Any) -> Iterable[str]:
        """Return the names of the actions that are never enabled because these constants turn their feature off."""
        ...


SOURCE_FIELDS = ("source", "msource", "src", "sender", "origin", "from_")
DEST_FIELDS = ("dest", "mdest", "dst", "destination", "receiver", "to")
KIND_FIELDS = ("kind", "mtype", "type", "name")
ACTOR_FIELDS = ("actor", "server", "id", "i", "node", "candidate", "leader", "manager")


class Fate(StrEnum):
    """What an action does to the in-flight message that it handles: receive, lose or duplicate it."""

    RECEIVED = "received"
    LOST = "lost"
    DUPLICATED = "duplicated"


class Log(NamedTuple):
    """The log of one server: its entries, and how many of them it considers committed."""

    entries: tuple[Any, ...]
    committed: int


class Narration:
    """Extracts a specification's servers, messages and actors for display, by ``NarrationHooks`` or convention."""

    def __init__(self, specification: Any, constants: Any, first_state: Any = None) -> None:
        self._specification = specification
        self._constants = constants
        self._names = self._server_names(first_state)
        self._counted: tuple[tuple[Any, Counter[Any]], ...] = ()  # cache for ``in_flight``

    def _override(self, name: str) -> Callable[..., Any] | None:
        found = getattr(self._specification, name, None)
        return found if callable(found) else None

    # --- servers --------------------------------------------------------------------------------------------------

    def _server_names(self, first_state: Any) -> dict[Any, str]:
        if override := self._override("server_names"):
            return dict(override(self._constants))
        servers = getattr(first_state, "servers", None)
        wanted = len(servers) if isinstance(servers, tuple) else getattr(self._constants, "servers", None)
        if isinstance(wanted, int):
            return {position: f"server {position}" for position in range(1, wanted + 1)}
        if isinstance(wanted, tuple | frozenset):
            return {id_: _name_of(id_) for id_ in (wanted if isinstance(wanted, tuple) else sorted(wanted))}
        return {}

    def servers(self) -> list[Any]:
        """Return the ids of the servers that the specification declares, in sequence diagram order."""
        return list(self._names)

    def server_name(self, id_: Any) -> str:
        return self._names.get(id_) or _name_of(id_)

    def logs(self, state: Any) -> dict[int, Log]:
        """Return the log of each server that has a ``log`` field, by its position in the state's ``servers``."""
        servers = getattr(state, "servers", None)
        if not isinstance(servers, tuple):
            return {}
        found = {}
        for position, server in enumerate(servers, 1):
            entries = getattr(server, "log", None)
            committed = getattr(server, "commit_index", 0)
            if isinstance(entries, tuple):
                found[position] = Log(entries, committed if isinstance(committed, int) else 0)
        return found

    # --- messages -------------------------------------------------------------------------------------------------

    def message_fields(self) -> frozenset[str]:
        """Return the names of the state fields that hold in-flight messages, which traces show as arrows."""
        return frozenset() if self._override("in_flight") else frozenset({"messages"})

    def in_flight(self, state: Any) -> Counter[Any]:
        """Return the messages in flight with their counts. Values without a source and destination are ignored."""
        for known, counted in self._counted:
            if known is state:
                return counted
        counted = self._count(state)
        self._counted = ((state, counted), *self._counted[:1])  # a step needs the states before and after it
        return counted

    def _count(self, state: Any) -> Counter[Any]:
        if override := self._override("in_flight"):
            return Counter(override(self._constants, state))
        held = getattr(state, "messages", None)
        found: Counter[Any] = Counter()
        for item in held if isinstance(held, tuple | frozenset) and fields_of(held) is None else ():
            match item:
                case (message, int() as count) if fields_of(item) is None and self.ends(message) is not None:
                    found[message] += count
                case _ if self.ends(item) is not None:
                    found[item] += 1
        return found

    def ends(self, message: Any) -> tuple[Any, Any] | None:
        """Return a message's (source, destination), or None if the value is not a message."""
        if override := self._override("message_ends"):
            try:
                source, dest = override(self._constants, message)
            except TypeError, ValueError, AttributeError, LookupError:
                return None
            return source, dest
        fields = fields_of(message) or {}
        source_field = next((name for name in SOURCE_FIELDS if name in fields), None)
        dest_field = next((name for name in DEST_FIELDS if name in fields), None)
        return None if source_field is None or dest_field is None else (fields[source_field], fields[dest_field])

    def label(self, message: Any) -> str:
        if override := self._override("message_label"):
            return str(override(self._constants, message))
        fields = fields_of(message) or {}
        kind = next((fields[name] for name in KIND_FIELDS if isinstance(fields.get(name), str)), None)
        return str(kind) if kind is not None else type(message).__name__

    def content(self, message: Any) -> str:
        """Format a message without its source and destination, as in ``RequestVote(term=2)``."""
        fields = non_default_fields(message)
        if fields is None or self._override("message_ends") is not None:
            return brief_text(message)
        kind = next((name for name in KIND_FIELDS if isinstance(fields.get(name), str)), None)
        hidden = {*SOURCE_FIELDS, *DEST_FIELDS, kind}
        held = ", ".join(f"{name}={brief_text(value)}" for name, value in fields.items() if name not in hidden)
        label = self.label(message)
        return f"{label}({held})" if held else label

    # --- actions --------------------------------------------------------------------------------------------------

    def message_of(self, action: Any, before: Counter[Any]) -> Any:
        """Return the in-flight message that the action has as a parameter, or None if it has no such parameter."""
        for value in action_parameters(action).values():
            try:
                if value is not None and before.get(value):
                    return value
            except TypeError:  # an unhashable parameter is not a message
                continue
        return None

    def fate(self, action: Any) -> Fate:
        if override := self._override("message_fate"):
            return Fate(override(self._constants, action))
        name = action_name(action).lower()
        if self._named_actor(action) is not None:
            return Fate.RECEIVED
        if name.startswith(("drop", "lose", "loss")):
            return Fate.LOST
        return Fate.DUPLICATED if name.startswith("duplicate") else Fate.RECEIVED

    def actor(self, action: Any, message: Any) -> Any:
        """Return the id of the server that performs the action, or None if the network does (as in a message loss)."""
        if override := self._override("actor"):
            return override(self._constants, action)
        if message is not None and self.fate(action) is not Fate.RECEIVED:
            return None
        named = self._named_actor(action)
        if named is not None:
            return named
        ends = self.ends(message) if message is not None else None
        if ends is not None:
            return ends[1]
        return next((value for value in action_parameters(action).values() if self._is_server(value)), None)

    def _named_actor(self, action: Any) -> Any:
        parameters = action_parameters(action)
        for field in ACTOR_FIELDS:
            if field in parameters and (self._is_server(parameters[field]) or not self._names):
                return parameters[field]
        return None

    def _is_server(self, value: Any) -> bool:
        try:
            return not isinstance(value, bool) and value in self._names
        except TypeError:
            return False

    def describe(self, action: Any, message: Any = None) -> str:
        """Describe an action, omitting its message, which is drawn as an arrow."""
        override = self._override("describe")
        return action_text(action, elided=message) if override is None else str(override(self._constants, action))

    def action_names(self) -> list[str]:
        """Return the action names that the specification declares, including those that the constants turn off."""
        names: set[str] = set()
        for override in (self._override("action_names"), self._override("absent_action_names")):
            names.update(() if override is None else override(self._constants))
        return sorted(names)


def _name_of(id_: Any) -> str:
    if isinstance(id_, int):
        return f"server {id_}"
    return id_ if isinstance(id_, str) else text_of(id_)
