"""Answers questions about a specification: its servers, the messages in flight, the server that takes an action.

Theory of operation
-------------------
A ``Narration`` answers these questions for one specification with its constants. The specification answers itself where
it has the method (``Narrated``). Otherwise these conventions apply:

    server_names    the positions of the state's field ``servers``, from 1; else the constants' ``servers`` (a number,
                    or the ids); else nobody is known beforehand. A plain number n is shown as "server n".
    in_flight       the state's field ``messages``: a tuple or a set of messages, or a bag, which is a tuple or a set
                    of pairs (message, how often)
    message_ends    the message's fields named like one of ``SOURCE_FIELDS`` and ``DEST_FIELDS``
    message_label   the message's kind (a field of ``KIND_FIELDS``), else the name of its class
    message_fate    by the name of an action that names no server: Drop... and Lose... lose it, Duplicate... doubles it;
                    all others receive
    actor           a field of ``ACTOR_FIELDS`` of the action; else the destination of the message that it receives;
                    else the first of its parameters that is the id of a server
    describe        the text of the action, ``BecomeLeader(2)``, without the message that it is about
    missed          the first sentence of the property's docstring, with the servers for which it does not hold

Each method is optional: a specification has those that it needs.

An id that no server has (a client, say) gets its lane behind those of the servers, in the order of appearance.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from typing import Any, NamedTuple, Protocol

from model_checks.counterexamples.notation import (
    action_name,
    action_parameters,
    action_text,
    brief_of,
    fields_of,
    text_of,
    told_fields_of,
)


class Narrated(Protocol):
    """Optional methods of a specification, so that its behaviours read well. None changes a result of the explorer.

    No specification has to have all of these, so nothing checks for the protocol as a whole.
    """

    def server_names(self, constants: Any) -> Mapping[Any, str]:
        """The servers in the order of their lanes: id (as messages and actions name them) -> name to show."""
        ...

    def in_flight(self, constants: Any, state: Any) -> Iterable[Any]:
        """The messages on their way in this state; one that is there twice is given twice."""
        ...

    def message_ends(self, constants: Any, message: Any) -> tuple[Any, Any]:
        """The ids of (source, destination)."""
        ...

    def message_label(self, constants: Any, message: Any) -> str:
        """A word or two for the arrow."""
        ...

    def message_fate(self, constants: Any, action: Any) -> str:
        """What becomes of the message that the action is about: "received", "lost" or "duplicated"."""
        ...

    def actor(self, constants: Any, action: Any) -> Any:
        """The id of the server that takes the action; None if no server does, as for the loss of a message."""
        ...

    def describe(self, constants: Any, action: Any) -> str:
        """The action in words, said after the name of its actor: "asks server 2 for its vote"."""
        ...

    def missed(self, constants: Any, name: str, before: Any, state: Any) -> str:
        """What is wrong with the violated property of this name in ``state``, or in the step to it: "server 2 leads
        term 5 without entry 1"."""
        ...

    def absent_action_names(self, constants: Any) -> Iterable[str]:
        """Names of actions that only other models have: ``step`` says which guard forbids them in this one."""
        ...


SOURCE_FIELDS = ("source", "msource", "src", "sender", "origin", "from_")
DEST_FIELDS = ("dest", "mdest", "dst", "destination", "receiver", "to")
KIND_FIELDS = ("kind", "mtype", "type", "name")
ACTOR_FIELDS = ("actor", "server", "id", "i", "node", "candidate", "leader", "manager")


class Fate(StrEnum):
    """What an action does to the message that it is about."""

    RECEIVED = "received"
    LOST = "lost"
    DUPLICATED = "duplicated"


class Log(NamedTuple):
    """The log of one server: its entries, and how many of them it considers committed."""

    entries: tuple[Any, ...]
    committed: int


class Narration:
    """See the theory of operation. Every answer is a function of its arguments."""

    def __init__(self, specification: Any, constants: Any, first_state: Any = None) -> None:
        self._specification = specification
        self._constants = constants
        self._names = self._server_names(first_state)
        self._counted: tuple[tuple[Any, Counter[Any]], ...] = ()  # states looked at last, and what is in flight there

    def _offer(self, name: str) -> Callable[..., Any] | None:
        found = getattr(self._specification, name, None)
        return found if callable(found) else None

    # --- servers --------------------------------------------------------------------------------------------------

    def _server_names(self, first_state: Any) -> dict[Any, str]:
        offered = self._offer("server_names")
        if offered is not None:
            given: Mapping[Any, str] = offered(self._constants)
            return dict(given)
        servers = getattr(first_state, "servers", None)
        if isinstance(servers, tuple):
            return {position: f"server {position}" for position in range(1, len(servers) + 1)}
        wanted = getattr(self._constants, "servers", None)
        if isinstance(wanted, int):
            return {position: f"server {position}" for position in range(1, wanted + 1)}
        if isinstance(wanted, tuple | frozenset):
            return {id_: _name_of(id_) for id_ in (wanted if isinstance(wanted, tuple) else sorted(wanted))}
        return {}

    def servers(self) -> list[Any]:
        """The ids known beforehand, in the order of their lanes."""
        return list(self._names)

    def server_name(self, id_: Any) -> str:
        return self._names.get(id_) or _name_of(id_)

    def logs(self, state: Any) -> dict[int, Log]:
        """The log of each server, by its place among the state's ``servers``, where these have a field ``log``."""
        servers = getattr(state, "servers", None)
        if not isinstance(servers, tuple):
            return {}
        found = {}
        for place, server in enumerate(servers, 1):
            entries, committed = getattr(server, "log", None), getattr(server, "commit_index", 0)
            if isinstance(entries, tuple):
                found[place] = Log(entries, committed if isinstance(committed, int) else 0)
        return found

    # --- messages -------------------------------------------------------------------------------------------------

    def message_fields(self) -> frozenset[str]:
        """Fields of a state that hold messages in flight and nothing else: arrows say what changed in them."""
        return frozenset() if self._offer("in_flight") else frozenset({"messages"})

    def in_flight(self, state: Any) -> Counter[Any]:
        """Message -> how often. Values without a source and a destination are no messages, but part of the state."""
        for known, counted in self._counted:
            if known is state:
                return counted
        counted = self._count(state)
        self._counted = ((state, counted), *self._counted[:1])  # a step needs the states before and after it
        return counted

    def _count(self, state: Any) -> Counter[Any]:
        offered = self._offer("in_flight")
        if offered is not None:
            return Counter(offered(self._constants, state))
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
        """(source, destination), or None for what is no message."""
        offered = self._offer("message_ends")
        if offered is not None:
            try:
                source, dest = offered(self._constants, message)
            except (TypeError, ValueError, AttributeError, LookupError):
                return None
            return source, dest
        fields = fields_of(message) or {}
        source_field = next((name for name in SOURCE_FIELDS if name in fields), None)
        dest_field = next((name for name in DEST_FIELDS if name in fields), None)
        return None if source_field is None or dest_field is None else (fields[source_field], fields[dest_field])

    def label(self, message: Any) -> str:
        offered = self._offer("message_label")
        if offered is not None:
            return str(offered(self._constants, message))
        fields = fields_of(message) or {}
        kind = next((fields[name] for name in KIND_FIELDS if isinstance(fields.get(name), str)), None)
        return str(kind) if kind is not None else type(message).__name__

    def content(self, message: Any) -> str:
        """The label and everything the message holds beside its ends: ``RequestVote(term=2)``."""
        fields = told_fields_of(message)
        if fields is None or self._offer("message_ends") is not None:
            return brief_of(message)
        kind = next((name for name in KIND_FIELDS if isinstance(fields.get(name), str)), None)
        hidden = {*SOURCE_FIELDS, *DEST_FIELDS, kind}
        held = ", ".join(f"{name}={brief_of(value)}" for name, value in fields.items() if name not in hidden)
        label = self.label(message)
        return f"{label}({held})" if held else label

    # --- actions --------------------------------------------------------------------------------------------------

    def message_of(self, action: Any, before: Counter[Any]) -> Any:
        """The message in flight that the action is about, or None: one of its parameters."""
        for value in action_parameters(action).values():
            try:
                if value is not None and before.get(value):
                    return value
            except TypeError:  # a parameter that cannot be hashed is no message
                continue
        return None

    def fate(self, action: Any) -> Fate:
        offered = self._offer("message_fate")
        if offered is not None:
            return Fate(offered(self._constants, action))
        name = action_name(action).lower()
        if self._named_actor(action) is not None:
            return Fate.RECEIVED
        if name.startswith(("drop", "lose", "loss")):
            return Fate.LOST
        return Fate.DUPLICATED if name.startswith("duplicate") else Fate.RECEIVED

    def actor(self, action: Any, message: Any) -> Any:
        """The id of the server that takes the action, which is about this message (or None); None for the network."""
        offered = self._offer("actor")
        if offered is not None:
            return offered(self._constants, action)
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
        """The action in words. The message that it is about is shown as an arrow."""
        offered = self._offer("describe")
        return action_text(action, elided=message) if offered is None else str(offered(self._constants, action))

    def action_names(self) -> list[str]:
        """The names of all actions, if the specification tells them (the explorer's contract ``Named``), also of those
        that it has in other models only."""
        names: set[str] = set()
        for offered in (self._offer("action_names"), self._offer("absent_action_names")):
            names.update(() if offered is None else offered(self._constants))
        return sorted(names)


def _name_of(id_: Any) -> str:
    return f"server {id_}" if isinstance(id_, int) else id_ if isinstance(id_, str) else text_of(id_)
