"""Builds every command of the specification from values for its fields, so that a new command is included by itself."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from typing import Any, TypeAlias, get_args, get_type_hints

from telegraft.model_checks.conformance.chat_rules.driver import CONTENTS, PASSWORD, QUOTA_BYTES, Driver
from telegraft.spec import chat
from telegraft.spec.chat import account_types, notifications

REQUESTS: tuple[Any, ...] = get_args(account_types.Request)
"""The types of all commands and queries."""

UNKNOWN_ID = 999_999
"""No user, chat, session, file or link has this id."""

Values: TypeAlias = Mapping[str, Sequence[Any]]
"""The values to try, by ``field``, or by ``Command.field`` where a name has several meanings."""

TYPICAL: Values = {
    "actor": [UNKNOWN_ID],
    "user_id": [UNKNOWN_ID],
    "user_ids": [(3, 1, 3)],
    "chat_id": [UNKNOWN_ID],
    "session_id": [UNKNOWN_ID],
    "txn_id": [""],
    "proposed_id": [0],
    "Manage.kind": chat.MANAGE,
    "SendAbout.kind": chat.ABOUT,
    "Describe.kind": chat.DESCRIBE,
    "seq": [2],
    "seqs": [(3, 1, 3)],
    "direction": ["around"],
    "text": ["hello @bob"],
    "Describe.text": ["@bob", ""],
    "remark": ["indeed"],
    "name": ["coffee"],
    "about": ["likes tea"],
    "private": [False, True],
    "is_muted": [False, True],
    "username": ["ann", "zoe"],
    "password": ["", PASSWORD, "other hash"],
    "SetPassword.before": ["", PASSWORD],
    "secret": ["secret"],
    "claim": ["claim"],
    "is_requested": [False, True],
    "label": ["laptop"],
    "may_write": [True],
    "scope": [""],
    "only_chat": [0],
    "lasts_ms": [0],
    "ahead_ms": [1000],
    "skip_to_ms": [0],
    "is_one": [False, True],
    "is_open": [False, True],
    "page": [chat.Page(0, 100)],
    "after": [0],
    "before": [chat.ID_MAX],
    "limit": [100],
    "prefix": [""],
    "ListUsers.after": [""],
    "file_id": [UNKNOWN_ID],
    "file_ids": [(UNKNOWN_ID,)],
    "size": [len(CONTENTS)],
    "quota_bytes": [QUOTA_BYTES],
    "number": [0],
    "data": [CONTENTS],
    "SendFiles.about": [0],
    "level": notifications.LEVELS,
    "endpoint": ["endpoint"],
    "p256dh": ["browser's key"],
    "auth": ["browser's secret"],
    "server_key": ["cluster's key"],
    "positions": [((UNKNOWN_ID, 1),)],
    "chat_ids": [()],
    "CreateJoinLink.lasts_ms": [chat.RETENTION_MS],
    "link_id": [UNKNOWN_ID],
}

BY_TYPE: Mapping[type, Sequence[Any]] = {bool: [False, True], int: [0, 1, 2], str: ["", "tea"]}
"""The values for the fields that ``TYPICAL`` lacks."""


def each_file(*file_ids: int) -> Values:
    """Return the values that try these files one at a time."""
    return {"file_id": file_ids, "file_ids": [(file_id,) for file_id in file_ids]}


def choices_for(kind: Any, values: Values) -> list[Sequence[Any]]:
    """Return the values for each field of a command type. ``TYPICAL`` supplies those that ``values`` lacks."""
    return [_choices(kind, field, values) for field in kind._fields]


def _choices(kind: Any, field: str, values: Values) -> Sequence[Any]:
    command = kind.__name__
    for key in (f"{command}.{field}", field):
        for table in (values, TYPICAL):
            if key in table:
                return table[key]
    if choices := BY_TYPE.get(get_type_hints(kind)[field]):
        return choices
    raise LookupError(
        f"there are no values for {command}.{field}: "
        "add some to TYPICAL in model_checks/conformance/chat_rules/arguments.py"
    )


def all_requests(driver: Driver, values: Values, kinds: Iterable[Any] = REQUESTS) -> Iterator[account_types.Request]:
    """Yield each command with every combination of the values, and with a new transaction id."""
    for kind in kinds:
        for fields in product(*choices_for(kind, values)):
            request = kind(*fields)
            yield request._replace(txn_id=driver.unique()) if "txn_id" in kind._fields else request
