"""Derives from the type of a reply the other replies that a faulty service could have given instead.

Every field gets other values, also inside the items of a list. Every list gets another order, a repeated item, one less
or one more. The reply also turns into each other type. Whether the specification forbids the result is left open.
"""

import unicodedata
from collections.abc import Iterator
from typing import Any, NamedTuple, get_args, get_origin

from telegraft.harness.chat.oracle.commands import CLOSED, NEW_ID
from telegraft.harness.chat.oracle.tests.plain_records import REPLY_NAMES, hints_of, is_id
from telegraft.spec import chat as spec

REASONS = (*spec.REASONS, CLOSED)


class Falsification(NamedTuple):
    """A changed value. For the text of the first message of a page, ``path`` is ``("items", 0, "text")``."""

    path: tuple[str | int, ...]
    change: str
    value: Any

    @property
    def fields(self) -> tuple[str, ...]:
        """The path without the positions in lists."""
        return tuple(part for part in self.path if isinstance(part, str))


def falsifications(reply: spec.Reply) -> list[Falsification]:
    return [*other_types(reply), *other_values(reply)]


def other_values(reply: spec.Reply) -> Iterator[Falsification]:
    return _of_value(reply, type(reply), "")


def other_types(reply: spec.Reply) -> Iterator[Falsification]:
    """Yield what the service would have replied in the same state, had it come to another decision."""
    old_length = max(reply.as_of - 1, 0) if type(reply) in NEW_ID else reply.as_of
    new_id = next((value for field, value in reply._asdict().items() if field.endswith("_id")), spec.ID_MAX >> 1)
    for type_, name in REPLY_NAMES.items():
        if type_ is type(reply):
            continue

        length = old_length + 1 if type_ in NEW_ID else old_length
        values = {"as_of": 1 if type_ is spec.ChatCreated else length, "seq": length, "items": (), "user_ids": ()}
        if type_ is spec.Rejected:
            yield from (Falsification((), reason, spec.Rejected(reason, length)) for reason in REASONS)
        else:
            yield Falsification((), name, type_(*(values.get(field, new_id) for field in type_._fields)))


def _of_value(value: Any, hint: Any, field: str) -> Iterator[Falsification]:
    if hint in (int, str):
        others = _numbers(value, field) if hint is int else _texts(value, field)
        found = [Falsification((), change, other) for change, other in others.items()]
    elif get_origin(hint) is tuple:
        found = list(_of_list(value, get_args(hint)[0], field))
    else:
        found = list(_of_record(value))

    seen = {value}
    for one in found:
        if one.value not in seen:
            seen.add(one.value)
            yield one


def _numbers(number: int, field: str) -> dict[str, int]:
    others = {"one more": number + 1, "one less": max(number - 1, 0), "zero": 0}
    if is_id(field):
        others["another time"] = number ^ (1 << spec.TIME_SHIFT)
    return others


def _texts(text: str, field: str) -> dict[str, str]:
    if field == "reason":
        return {reason: reason for reason in REASONS}
    if field == "kind":
        return {kind: kind for kind in ("text", "join", "remove", "Text")}
    return {
        "empty": "",
        "padded": f"{text} ",
        "other ending": f"{text[:-1]}#",
        "other case": text.swapcase(),
        "other normal form": unicodedata.normalize("NFD", text),
    }


def _of_record(record: Any) -> Iterator[Falsification]:
    for field, hint in hints_of(type(record)).items():
        for path, change, value in _of_value(getattr(record, field), hint, field):
            yield Falsification((field, *path), change, record._replace(**{field: value}))

    # A wrong ``seq`` alone contradicts ``as_of``. With both changed, only the log shows the error.
    if isinstance(record, spec.Posted):
        for change, seq in _numbers(record.seq, "seq").items():
            yield Falsification(("seq",), f"{change}, like as_of", record._replace(seq=seq, as_of=seq))


def _of_list(items: tuple[Any, ...], hint: Any, field: str) -> Iterator[Falsification]:
    yield Falsification((), "reversed", items[::-1])
    yield Falsification((), "emptied", ())
    yield Falsification((), "first again at the end", items + items[:1])
    yield Falsification((), "invented item", (*items, _invented(hint, items)))

    for at, item in enumerate(items):
        before = items[:at]
        after = items[at + 1 :]
        yield Falsification((at,), "omitted", (*before, *after))
        yield Falsification((at,), "repeated", (*before, item, item, *after))
        for path, change, value in _of_value(item, hint, field):
            yield Falsification((at, *path), change, (*before, value, *after))
        if not after:
            continue

        following, *rest = after
        yield Falsification((at,), "swapped with the next", (*before, following, item, *rest))
        yield Falsification((at,), "in place of the next", (*before, item, item, *rest))
        for name in getattr(item, "_fields", ()):
            one = item._replace(**{name: getattr(following, name)})
            other = following._replace(**{name: getattr(item, name)})
            yield Falsification((at, name), "exchanged with the next", (*before, one, other, *rest))


def _invented(hint: Any, items: tuple[Any, ...]) -> Any:
    """Return an item that continues a list in its order, if it has any."""
    if hint is int:
        return max(items, default=0) + 1
    if not items:
        return hint(*(1 if inner is int else "text" for inner in hints_of(hint).values()))
    last = items[-1]
    numbered = [field for field in last._fields if field in (last._fields[0], "message_id")]
    return last._replace(**{field: getattr(last, field) + 1 for field in numbered})
