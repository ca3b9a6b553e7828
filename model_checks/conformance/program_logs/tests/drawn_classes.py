"""Draws models whose classes are hard to tell apart, and says what the manual promises for a logged value.

The oracle reads only the descriptions here. It shares no code with the check, and never looks at a Python class.
"""

from collections import namedtuple
from collections.abc import Callable
from dataclasses import dataclass, make_dataclass
from enum import Enum
from typing import Any, NamedTuple

NAMES = ("Done", "Failed", "done", "NotDone")
SCOPES = ("", "", "Worker.", "Leader.", "Old.Worker.", "make.<locals>.")
MODULES = ("telegraft.shop", "telegraft.shop", "telegraft.bank")
"""The audits of later tests would watch every named tuple of another package."""

FIELDS = ("op", "key", "job_id", "jobId", "size")
DATA = (2, 3, "u", "v", "w", None)
MEMBERS = ("YES", "Yes", "NO", "ABORT")
MEMBER_VALUES = (0, 1, 2, "on", "NO")


def plain(name):
    return name.replace("_", "").lower()


@dataclass(eq=False)
class Kind:
    """A record with ``fields``, or an enum with ``members``."""

    module: str
    scope: str
    name: str
    flavor: str
    fields: tuple[str, ...] = ()
    defaults: int = 0  # how many of the last fields have one
    members: dict[str, Any] | None = None
    built: Any = None

    def __repr__(self):
        return f"{self.flavor} {self.names()[-1]}{self.members or self.fields} with {self.defaults} defaults"

    def names(self):
        scoped = self.scope.replace("<locals>.", "") + self.name
        return [self.name, scoped, f"{self.module}.{scoped}"]


class Value(NamedTuple):
    kind: Kind
    content: Any  # the values of the fields, or the name of a member
    slot: int  # see ``Holder``

    def built(self):
        return self.kind.built[self.content] if self.kind.members else self.kind.built(*self.content)


def build(kind, base):
    if kind.members:
        built = Enum(kind.name, kind.members)
    elif kind.flavor == "subclass":
        built = type(kind.name, (base.built,), {})
    elif kind.flavor == "tuple":
        built = namedtuple(kind.name, kind.fields, defaults=[2] * kind.defaults)
    else:
        required = len(kind.fields) - kind.defaults
        fields = [*kind.fields[:required], *((name, Any, 2) for name in kind.fields[required:])]
        built = make_dataclass(kind.name, fields, frozen=True)
    built.__module__ = kind.module
    built.__qualname__ = kind.scope + kind.name
    return built


def drawn_fields(draw, earlier):
    """Return new fields, or those of an earlier class with a small difference or none."""
    fields = list(earlier.fields if earlier and draw.random() < 0.85 else draw.sample(FIELDS, draw.randrange(4)))
    match draw.choice(("same", "same", "order", "more", "fewer", "renamed", "respelled")):
        case "order":
            fields.reverse()
        case "more":
            fields.append(draw.choice(FIELDS))
        case "fewer":
            fields = fields[1:]
        case "renamed":
            fields[-1:] = [draw.choice(FIELDS)]
        case "respelled":
            fields = [name.replace("job_id", "jobId") for name in fields]
    return tuple({plain(name): name for name in fields}.values())


def drawn_kinds(draw):
    """Return two to five classes. No two have the same full name."""
    kinds = []
    share_of_enums = draw.choice((0, 0, 0, 0.4, 1))
    count = draw.choice((2, 3, 5, 5))
    while len(kinds) < count:
        kind = Kind(draw.choice(MODULES), draw.choice(SCOPES), draw.choice(NAMES), draw.choice(("tuple", "dataclass")))
        if any(kind.names()[-1] == other.names()[-1] for other in kinds):
            continue
        base = draw.choice([each for each in kinds if not each.members] or [None])
        if draw.random() < share_of_enums:
            kind.flavor = "enum"
            names = [draw.choice(MEMBERS[:2]), draw.choice(MEMBERS[2:])]
            values = draw.sample(MEMBER_VALUES[: 4 if "NO" in names else 5], 2)
            kind.members = dict(zip(names, values, strict=True))
        elif base and draw.random() < 0.2:
            kind.flavor, kind.fields, kind.defaults = "subclass", base.fields, base.defaults
        else:
            kind.fields = drawn_fields(draw, base)
            kind.defaults = draw.randint(0, len(kind.fields))
        kind.built = build(kind, base)
        kinds.append(kind)
    return kinds


def drawn_values(draw):
    """Return up to three values of each class. Most have the same data, in one order or another."""
    values = []
    usual = draw.choices(DATA, k=len(FIELDS))
    for kind in drawn_kinds(draw):
        for _ in range(draw.choice((1, 1, 2, 3))):
            data = tuple(each if draw.random() < 0.75 else draw.choice(DATA) for each in usual[: len(kind.fields)])
            content = draw.choice(list(kind.members)) if kind.members else data
            values.append(Value(kind, content, int(draw.random() < 0.3)))
    draw.shuffle(values)
    return values


class Wrapper(NamedTuple):
    """Puts a value of the model into a container, and a logged one into that container's JSON."""

    name: str
    built: Callable[[Any], Any]
    logged: Callable[[Any], Any]


Box = make_dataclass("Box", ["held"], frozen=True)
Sides = make_dataclass("Sides", ["left", "right"], frozen=True)
Flipped = make_dataclass("Flipped", ["right", "left"], frozen=True)

WRAPPERS = [
    Wrapper("record", Box, lambda inner: {"held": inner}),
    Wrapper("record as an array", Box, lambda inner: [inner]),
    Wrapper("tuple", lambda inner: (7, 8, inner), lambda inner: [7, 8, inner]),
    Wrapper("set", lambda inner: frozenset({7, inner, 8}), lambda inner: [8, inner, 7]),
    Wrapper("pairs", lambda inner: frozenset({("k", inner)}), lambda inner: {"k": inner}),
    Wrapper("map", lambda inner: frozendict(a=7, k=inner), lambda inner: {"k": inner, "a": 7}),
    Wrapper("map of numbers", lambda inner: frozendict({1: inner}), lambda inner: {"1": inner}),
    Wrapper("key", lambda inner: frozendict({inner: 7}), lambda inner: [[inner, 7]]),
]


class Holder(NamedTuple):
    """Puts a value into one of two slots, which are one place unless the container always has the same layout."""

    name: str
    has_two_places: bool
    built: Callable[[Any, int], Any]
    logged: Callable[[Any, int], Any]


def pair(inner, slot):
    return [9, inner] if slot else [inner, 9]


def sides(inner, slot):
    return {"right": inner, "left": 9} if slot else {"left": inner, "right": 9}


HOLDERS = [
    Holder("tuple", True, lambda *given: tuple(pair(*given)), pair),
    Holder("record", True, lambda *given: Sides(*pair(*given)), sides),
    Holder("map", True, lambda *given: frozendict(sides(*given)), sides),
    Holder(
        "records with the same fields",
        False,
        lambda inner, slot: (Sides, Flipped)[slot](left=inner, right=9),
        lambda inner, slot: {"@class": "_", "left": inner},
    ),
    Holder("queue", False, lambda inner, slot: (*[9] * slot, inner), lambda inner, slot: [*[9] * slot, inner]),
    Holder("set", False, lambda inner, slot: frozenset({inner, 8 + slot}), lambda inner, slot: [8 + slot, inner]),
    Holder(
        "table", False, lambda inner, slot: frozendict({"ab"[slot]: inner}), lambda inner, slot: {"ab"[slot]: inner}
    ),
]


@dataclass
class Model:
    """Picks a value after each reset. It stores that value, or with ``sends`` has it as an argument."""

    values: list[Value]
    holder: Holder
    wrappers: list[Wrapper]
    sends: bool

    def __post_init__(self):
        self.held = []
        for value in self.values:
            inner = value.built()
            for wrapper in self.wrappers:
                inner = wrapper.built(inner)
            self.held.append(self.holder.built(inner, value.slot))

    def __repr__(self):
        return f"{self.values} in {[each.name for each in (*self.wrappers, self.holder)]}, sends={self.sends}"

    def initial(self, constants):
        return ["start"]

    def actions(self, constants, state):
        picks = [("Pick", at, held) if self.sends else ("Pick", at) for at, held in enumerate(self.held)]
        return picks if state == "start" else ["Reset"]

    def step(self, constants, state, action):
        if action == "Reset":
            return "start"
        return action[1] if self.sends else self.held[action[1]]

    def properties(self, constants):
        return []

    def within(self, constants, state):
        return None

    def line(self, at, logged):
        """Return the line of a program that picks a value, and logs something in its place."""
        for wrapper in self.wrappers:
            logged = wrapper.logged(logged)
        held = self.holder.logged(logged, self.values[at].slot)
        return {"action": "Pick", "args": [at, held]} if self.sends else {"action": "Pick", "args": [at], "state": held}

    def rivals(self, value):
        """Return the other classes in the places of a value's class."""
        slots = {each.slot for each in self.values if each.kind is value.kind}
        near = [each.kind for each in self.values if each.slot in slots or not self.holder.has_two_places]
        return [kind for kind in dict.fromkeys(near) if kind is not value.kind]

    def tags(self, kind):
        """Return, by position, the fields that never vary, and are strings or have a default."""
        columns = zip(*(each.content for each in self.values if each.kind is kind), strict=True)
        required = len(kind.fields) - kind.defaults
        constant = {at: column[0] for at, column in enumerate(columns) if len(set(column)) == 1}
        return {at: data for at, data in constant.items() if isinstance(data, str) or at >= required}

    def verdict(self, at, logged):
        value = self.values[at]
        if not denotes(logged, value):
            return "invalid"
        return "unknown" if self.also_fitting(value, logged) else "valid"

    def also_fitting(self, value, logged):
        return [rival for rival in self.rivals(value) if self._may_mean(logged, value.kind, rival)]

    def _may_mean(self, logged, kind, rival):
        if kind.members or rival.members:
            members = [each for each in self.values if each.kind is rival and kind.members and rival.members]
            return any(denotes(logged, each) for each in members)

        if isinstance(logged, list):
            if len(logged) != len(rival.fields):
                return False
            places = [(at, at) for at in range(len(logged))]
        else:
            given = {plain(key) for key in logged if key != "@class"}
            own, theirs = ([plain(name) for name in each.fields] for each in (kind, rival))
            if logged.get("@class", rival.name) not in rival.names():
                return False
            if not given <= set(theirs) or (given == set(own) and given != set(theirs)):
                return False
            places = [(own.index(name), theirs.index(name)) for name in given]

        own, theirs = self.tags(kind), self.tags(rival)
        return all(own[one] == theirs[other] for one, other in places if one in own and other in theirs)


def denotes(logged, value):
    kind = value.kind
    if kind.members:
        if not isinstance(logged, str):
            return logged == kind.members[value.content]
        if logged in kind.members.values():
            return logged == kind.members[value.content]
        owner, _, name = logged.rpartition(".")
        return owner in ("", *kind.names()) and plain(name) == plain(value.content)

    if isinstance(logged, list):
        return tuple(logged) == value.content
    if not isinstance(logged, dict) or logged.get("@class", "_") not in ("_", *kind.names()):
        return False
    fields = dict(zip(map(plain, kind.fields), value.content, strict=True))
    return all(fields.get(plain(key), "absent") == data for key, data in logged.items() if key != "@class")


def drawn_model(draw):
    wrappers = draw.choices(WRAPPERS, k=draw.choice((0, 1, 1, 2, 3)))
    return Model(drawn_values(draw), draw.choice(HOLDERS), wrappers, sends=draw.random() < 0.3)


def spelled(draw, value):
    """Return one of the ways in which a program may log a value."""
    kind = value.kind
    if kind.members:
        named = [f"{name}.{value.content}" for name in kind.names()]
        return draw.choice([value.content, value.content.lower(), *[kind.members[value.content]] * 2, *named])
    if draw.random() < 0.25:
        return list(value.content)

    items = list(zip(kind.fields, value.content, strict=True))
    items = draw.sample(items, draw.choice((len(items), draw.randint(0, len(items)))))
    logged = {draw.choice((name, name, name.upper())): data for name, data in items}
    name = draw.choice([None, None, None, None, "_", kind.name, *kind.names()])
    return logged if name is None else {**logged, "@class": name}
