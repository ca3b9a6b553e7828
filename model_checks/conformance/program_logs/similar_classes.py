"""Finds the classes of a model that a log cannot tell apart unless it names them.

``Committed()`` and ``Aborted()`` are both ``{}`` in JSON. That matters only if both can stand in the same *place*, such
as one field of the state, or one argument of an action. The elements of a collection share a place, unless it is a
tuple that always has the same length, or a mapping that always has the same keys.

Records also need no name if a *tag* separates them: a field that is constant in each class, as ``kind="commit"`` is.

The places are learned from examples, since a model need not declare any types.
"""

from collections import UserString, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence, Set
from enum import Enum, Flag
from typing import Any, TypeAlias

from linearizability.values.maps import MAP_TYPES
from linearizability.values.named_tuples import SCALARS
from telegraft.model_checks.conformance.program_logs.logged_step import logged_arguments
from telegraft.model_checks.conformance.program_logs.values import (
    Unnamed,
    as_logged,
    class_names,
    folded,
    matches,
    record_fields,
    resolve,
)
from telegraft.model_checks.explorer.notation import action_name, defaults_of, fields_of

Part: TypeAlias = tuple[Any, Mapping[str, Any] | None]
"""A value, and its fields if it is a record."""

PLAIN_COLLECTIONS = (tuple, frozenset, *MAP_TYPES)
WITHOUT_PARTS = (Enum, str, bytes, UserString, range)


class SimilarClasses:
    """The records and enums in some states and actions of a model."""

    def __init__(self, states: Iterable[Any], actions: Iterable[Any]) -> None:
        self._fields: dict[type, tuple[str, ...]] = {}
        self._tags: dict[type, dict[str, Any]] = {}
        self._members: dict[type, set[Enum]] = defaultdict(set)
        self._rivals: dict[type, set[type]] = defaultdict(set)  # the classes that share a place with it

        places = [list(states)]
        for named_alike in _grouped(actions, action_name):
            self._meet(_with_fields(action for action in named_alike if fields_of(action) is not None))
            places += _inner_places(_with_fields(map(logged_arguments, named_alike)))

        visited: dict[frozenset[int], list[Any]] = {}  # keeps the values alive, so that no id is reused
        while places:
            # States share most of their parts, and objects may form cycles.
            values = {id(value): value for value in places.pop() if type(value) not in SCALARS}
            if (key := frozenset(values)) not in visited:
                visited[key] = list(values.values())
                parts = _with_fields(visited[key])
                self._meet(parts)
                places += _inner_places(parts)

    def names(self) -> dict[type, str]:
        """Return a name for each class whose values would look like those of another, even with all their fields."""
        similar = (kind for kind in self._rivals if any(map(self.also_fitting, self._as_saved(kind))))
        return {kind: self.name_of(kind) for kind in similar}

    def name_of(self, kind: type) -> str:
        """Return the shortest name that no other class in the same place has."""
        taken = {name for rival in self._rivals.get(kind, ()) for name in class_names(rival)}
        return next((name for name in class_names(kind) if name not in taken), kind.__name__)

    def also_fitting(self, unnamed: Unnamed) -> set[type]:
        """Return the other classes that a program may have meant by a logged value."""
        return {rival for rival in self._rivals.get(unnamed.kind, ()) if self._fits(unnamed, rival)}

    def assume_anywhere(self, kind: type, fields: Collection[str]) -> None:
        """Let a record class that no example has stand in the places of all that have the same fields."""
        if kind in self._fields:
            return
        for other, names in self._fields.items():
            if set(map(folded, names)) == set(map(folded, fields)):
                self._rivals[other].add(kind)
        self._fields[kind] = tuple(fields)
        self._tags[kind] = {name: value for name, value in defaults_of(kind).items() if isinstance(value, str | Enum)}

    def _meet(self, parts: Iterable[Part]) -> None:
        """Note the classes of the values in one place."""
        kinds = set()
        for value, fields in parts:
            if fields is not None:
                self._note_record(type(value), fields)
                kinds.add(type(value))
            elif isinstance(value, Enum) and not isinstance(value, Flag):
                self._members[type(value)].add(value)
                kinds.add(type(value))

        # A function that defines a class makes a new one at each call, and no name could tell those apart.
        namesakes = _grouped(kinds, class_names)
        for same in namesakes if len(namesakes) > 1 else ():
            for kind in same:
                self._rivals[kind].update(others[0] for others in namesakes if others is not same)

    def _note_record(self, kind: type, fields: Mapping[str, Any]) -> None:
        if kind not in self._fields:
            defaults = defaults_of(kind)
            self._fields[kind] = tuple(fields)
            self._tags[kind] = {
                name: value
                for name, value in fields.items()
                if isinstance(value, str | Enum) or (type(value) in SCALARS and name in defaults)
            }
        elif tags := self._tags[kind]:
            self._tags[kind] = {name: value for name, value in tags.items() if fields.get(name) == value}

    def _as_saved(self, kind: type) -> list[Unnamed]:
        """Return the ways in which a saved run writes a class without its name."""
        if kind in self._members:
            return [Unnamed(kind, member=member.name) for member in self._members[kind]]
        return [Unnamed(kind, frozenset(self._fields[kind]))]

    def _fits(self, unnamed: Unnamed, rival: type) -> bool:
        kind = unnamed.kind
        if kind in self._members:
            return any(matches(unnamed.member, member) for member in self._members.get(rival, ()))
        if rival not in self._fields or unnamed.name not in (None, *class_names(rival)):
            return False

        own = self._fields[kind]
        theirs = self._fields[rival]
        if unnamed.fields is None:
            return len(own) == len(theirs) and not self._has_other_tag(kind, rival, zip(own, theirs, strict=True))

        # An object with all fields of its class is taken to be complete, so ``{}`` is ``Idle()`` and not ``Busy(job)``.
        if unnamed.fields == set(own) and len(own) != len(theirs):
            return False
        pairs = [(name, other) for name in unnamed.fields if (other := resolve(name, theirs)) is not None]
        return len(pairs) == len(unnamed.fields) and not self._has_other_tag(kind, rival, pairs)

    def _has_other_tag(self, kind: type, rival: type, pairs: Iterable[tuple[str, str]]) -> bool:
        """Each pair has the two fields, one of each class, that a logged value would stand for."""
        own = self._tags[kind]
        theirs = self._tags[rival]
        tags = ((own[name], theirs[other]) for name, other in pairs if name in own and other in theirs)
        return not all(matches(as_logged(one), other) or matches(as_logged(other), one) for one, other in tags)


def _grouped(values: Iterable[Any], key: Callable[[Any], Hashable]) -> list[list[Any]]:
    groups = defaultdict(list)
    for value in values:
        groups[key(value)].append(value)
    return list(groups.values())


def _with_fields(values: Iterable[Any]) -> list[Part]:
    """Plain collections are the most common values, and ruling out every kind of record would take long."""
    return [(value, None if type(value) in PLAIN_COLLECTIONS else record_fields(value)) for value in values]


def _inner_places(parts: Iterable[Part]) -> Iterator[list[Any]]:
    """Yield the values of each place directly inside the values of one place."""
    records = []
    mappings = []
    arrays = []
    for value, fields in parts:
        if isinstance(value, WITHOUT_PARTS):
            continue
        if fields is not None:
            records.append(fields)
        elif isinstance(value, Mapping):
            mappings.append(value)
        elif isinstance(value, Sequence | Set):
            arrays.append(value)

    for same_fields in _grouped(records, frozenset):
        yield from ([each[name] for each in same_fields] for name in same_fields[0])

    yield [key for each in mappings for key in each]
    if len(set(map(frozenset, mappings))) == 1:
        yield from ([each[key] for each in mappings] for key in mappings[0])
    else:
        yield [inner for each in mappings for inner in each.values()]

    if len(set(map(len, arrays))) == 1 and all(isinstance(each, Sequence) for each in arrays):
        yield from map(list, zip(*arrays, strict=True))
    else:
        yield [inner for each in arrays for inner in each]
