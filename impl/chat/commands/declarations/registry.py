"""Defines the schema versions and the decorator that declares a command, and collects the declarations."""

from collections.abc import Callable, Mapping
from types import UnionType
from typing import Final, Literal, NamedTuple, TypeAlias, get_args

import msgspec

from telegraft.impl.chat.commands.traits import Access, Reads, Text
from telegraft.impl.runtime import formats

SCHEMA_VERSION: Final = formats.CHAT_VERSIONS[formats.FORMAT].commands
"""The newest version that this release knows. Version 2 added accounts, sessions, private chats and messages about
other messages, version 3 batch entries, version 4 closed registration, version 5 step limits, version 6 bans,
pending invitations, muting and password reset codes, version 7 offered claims, clock corrections, narrow token
scopes and the rules of ``RULES_V7``, version 8 files, bots, notification levels, push subscriptions and join links,
version 9 backup tokens, version 10 the rules of ``RULES_V10``, and version 11 those of ``RULES_V11``.
"""

UNKNOWN: Final = SCHEMA_VERSION + 1
"""The version of anything that no release knows."""

STEPS_SINCE: Final = formats.CHAT_VERSIONS[3].commands
"""The schema version that introduced ``WriteInSteps``."""

RULES_V6: Final = formats.CHAT_VERSIONS[5].commands
"""The schema version that changed the rules of membership; see ``telegraft.spec.chat.old_rules``."""

RULES_V7: Final = formats.CHAT_VERSIONS[6].commands
"""The schema version since which a ban withdraws invitations, a demotion ends reset codes, and deleting another user's
message takes a higher role."""

RULES_V10: Final = formats.CHAT_VERSIONS[12].commands
"""The schema version since which registration closes by default, and leaving a chat ends the user's webhooks for it and
the right to rejoin it."""

RULES_V11: Final = formats.CHAT_VERSIONS[13].commands
"""The schema version since which reset codes and join links end with their issuer's sessions, and a removal or an
administrator's closing of an account has a ban's effect on links and invitations."""

RULES_VERSIONS: Final = (STEPS_SINCE, RULES_V6, RULES_V7, RULES_V10, RULES_V11)
"""The schema versions that changed what existing writes do."""

MessageKind: TypeAlias = (
    Literal["create", "direct", "join", "leave", "private", "text", "name", "topic"]
    | Literal["invite", "remove", "uninvite", "moderator", "member", "owner", "ban", "unban", "decline"]
    | Literal["reply", "edit", "delete", "react"]
)
"""The kinds of messages that commands append: about the chat, about a user, or about another message."""


class Values(NamedTuple):
    """Maps each value of a command's field to the schema version that introduced it.

    ``Values({"reply": 2, "pin": 5})`` describes a field with a fixed set of values, and ``Values({0: 1}, others=5)`` a
    field that version 5 added with the default 0.
    """

    since: Mapping[object, int]
    others: int = UNKNOWN


class Route(NamedTuple):
    """A template of a command's HTTP request, which ``impl/client/requests.py`` fills with its fields."""

    template: str
    """The method and the path, with field names in braces. ``{page}`` expands to the paging parameters, ``{options}``
    to the consistency parameter unless it is the default, and ``{consistency}`` to the value of that parameter."""
    body: Mapping[str, str] | None = None
    """The field for each key of the JSON body. None if there is no body, or if the server derives the fields from it,
    as it derives a hash from a password."""
    when: tuple[object, ...] = ()
    """A field name, followed by the values for which this route applies. The first route that applies is used."""


class Declaration(NamedTuple):
    """The metadata of a command type. A trait that ``declare`` is not given has its safe value."""

    since: int  # the first schema version that knows the type
    replies: tuple[type, ...]  # besides ``Rejected``
    routes: tuple[Route, ...]
    internal: bool  # only nodes issue the command, so it has no route
    values: dict[str, Values]  # by name, for the fields whose values have their own versions
    is_write: bool
    access: Access
    tokens: bool  # API tokens may send it. A write needs the scope ``write``
    appends: Mapping[str, Text]  # the kinds of messages that it appends to a chat
    reads: Reads  # of a query
    rules: tuple[int, ...]
    """Those of ``RULES_VERSIONS`` that affect a write: by default, all up to ``since``. Its log entry names the newest
    of them that every member knows."""
    rules_by_kind: Mapping[str, tuple[int, ...]]
    """Replaces ``rules`` for some values of the field ``kind``. By default, a kind that is newer than its command has
    all rules up to its own version."""


DECLARATIONS: Final[dict[type, Declaration]] = {}

_NAMES_BY_TAG: Final[dict[object, str]] = {
    22: "WriteInSession",
    23: "QueryInSession",
    41: "WithinBudget",
    42: "WriteInSteps",
}
"""The tags in use, beginning with those of the wrappers."""


def _rules_up_to(since: int) -> tuple[int, ...]:
    return tuple(version for version in RULES_VERSIONS if version <= since)


def declare[Type: type[msgspec.Struct]](
    since: int,
    reply: type | UnionType,
    *routes: Route,
    access: Access,
    internal: bool = False,
    tokens: bool = False,
    appends: Mapping[str, Text] = frozendict(),
    reads: Reads = Reads.ANYTHING,
    rules: tuple[int, ...] | None = None,
    rules_by_kind: Mapping[str, tuple[int, ...]] = frozendict(),
    **values: Values,
) -> Callable[[Type], Type]:
    """Return a class decorator that adds a command to ``DECLARATIONS``. ``reply`` is a type or a union."""
    kinds = values["kind"].since if "kind" in values else {}
    rules_of_later_kinds = {str(kind): _rules_up_to(version) for kind, version in kinds.items() if version > since}

    def add(kind: Type) -> Type:
        name = kind.__name__
        fields = kind.__struct_fields__
        tag = kind.__struct_config__.tag
        if tag in _NAMES_BY_TAG:
            raise TypeError(f"{name} and {_NAMES_BY_TAG[tag]} both have the tag {tag}: give the new one another")
        if unknown := values.keys() - fields:
            raise TypeError(f"{min(unknown)} is neither a trait nor a field of {name}")
        if access is Access.MEMBER and "chat_id" not in fields:
            raise TypeError(f"{name} is only for members, so it needs the field chat_id")

        _NAMES_BY_TAG[tag] = name
        DECLARATIONS[kind] = Declaration(
            since=since,
            replies=get_args(reply) if isinstance(reply, UnionType) else (reply,),
            routes=routes,
            internal=internal,
            values=values,
            is_write="proposed_id" in fields,
            access=access,
            tokens=tokens,
            appends=appends,
            reads=reads,
            rules=_rules_up_to(since) if rules is None else rules,
            rules_by_kind={**rules_of_later_kinds, **rules_by_kind},
        )
        return kind

    return add


def commands_where(condition: Callable[[Declaration], bool]) -> frozenset[type]:
    """Return the command types whose declarations meet a condition."""
    return frozenset(kind for kind, declared in DECLARATIONS.items() if condition(declared))


class Page(msgspec.Struct, frozen=True, array_like=True):
    """Selects one page of a list that is ordered by id: at most ``limit`` items with ids above ``after``."""

    after: int
    limit: int
