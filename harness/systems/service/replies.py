"""Gives a service's replies the types that the models expect, since many stores return every value as text."""

import json
from typing import Any

from linearizability.formats.jsonl import LimitedDecoder, TooDeep
from telegraft.harness.message import joined, one_line
from telegraft.harness.systems.reply_limits import MAX_REPLY_DEPTH, TOO_DEEP, ReplyRefused, recordable
from telegraft.harness.systems.service.description import HEALTHY, LEADER
from telegraft.harness.systems.service.workload_file import names_file
from telegraft.harness.workloads.adapter_error import AdapterError

READS = ("read", "get", "dequeue")

QUOTED_COLUMNS = 120

# Not strict, because a script may pass on an error with control characters.
_DECODER = LimitedDecoder(MAX_REPLY_DEPTH, parse_constant=str, strict=False)


def decoded(text: str) -> Any:
    """Decode a service's JSON. Raises ``ValueError`` or ``ReplyRefused``."""
    try:
        return _DECODER.decode(text)
    except TooDeep:
        raise ReplyRefused(TOO_DEEP) from None


def parsed(value: Any) -> Any:
    """Return what a text denotes in JSON. Anything else stays as it is, so that the checker sees a damaged value."""
    try:
        return decoded(value) if isinstance(value, str) else value
    except ValueError:
        return value


def typed_reply(model: str, f: str, reply: Any) -> Any:
    """Raise ``AdapterError`` for a reply whose meaning would have to be guessed."""
    if names_file(model) and f not in (HEALTHY, LEADER):
        return reply  # only the user's model knows what it means
    if f in ("cas", HEALTHY, LEADER):
        if not isinstance(reply, bool):
            advice = "In [http], use `false`, `reply` or `equals` to tell them apart"
            quoted = one_line(json.dumps(recordable(reply)), QUOTED_COLUMNS)
            raise AdapterError(joined(f"the reply to `{f}` must be true or false, not {quoted}", advice))
        return reply
    if f == "get":
        return "" if reply is None else reply
    if f == "transfer" and reply is False:
        return False
    if f not in READS:
        return reply if f == "txn" else None

    if reply is None or reply == "":
        return {"set": [], "eventual-set": [], "counter": 0, "eventual-counter": 0}.get(model)
    return list(map(parsed, reply)) if isinstance(reply, list) else parsed(reply)
