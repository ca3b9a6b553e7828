"""The records of a history, converted without ``history_records``, so that a test does not share a bug with it."""

from functools import cache
from typing import Any, get_args, get_origin, get_type_hints

from telegraft.harness.chat.oracle.commands import BY_NAME
from telegraft.spec import chat as spec

REPLY_NAMES = {
    spec.UserCreated: "user_created",
    spec.ChatCreated: "chat_created",
    spec.ChatFound: "chat_found",
    spec.Posted: "posted",
    spec.Unchanged: "unchanged",
    spec.Messages: "messages",
    spec.Members: "members",
    spec.Chats: "chats",
    spec.Users: "users",
    spec.Rejected: "rejected",
}
REPLY_TYPES = {name: type_ for type_, name in REPLY_NAMES.items()}

hints_of = cache(get_type_hints)


def is_id(field: str) -> bool:
    return field in ("actor", "author") or field.endswith(("_id", "_ids"))


def plain_record(reply: spec.Reply) -> dict[str, Any]:
    return {"type": REPLY_NAMES[type(reply)], **_encoded(reply, "")}


def plain_reply(record: dict[str, Any]) -> spec.Reply:
    return _decoded(record, REPLY_TYPES[record["type"]])


def plain_command(name: str, request: dict[str, Any]) -> spec.Command:
    return _decoded({"chat_id": request.get("chat"), **request}, BY_NAME[name].command)


def _encoded(value: Any, field: str) -> Any:
    if hasattr(value, "_fields"):
        return {name: _encoded(inner, name) for name, inner in value._asdict().items()}
    if isinstance(value, tuple):
        return [_encoded(item, field) for item in value]
    return str(value) if is_id(field) else value


def _decoded(value: Any, hint: Any) -> Any:
    if hint in (int, str):
        return hint(value)
    if get_origin(hint) is tuple:
        return tuple(_decoded(item, get_args(hint)[0]) for item in value)
    return hint(**{name: _decoded(value[name], inner) for name, inner in hints_of(hint).items() if name in value})
