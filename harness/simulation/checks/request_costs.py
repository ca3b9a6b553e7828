"""Says what a request must be charged, after the table in ``docs/chat/http_protocol.md``."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from harness.chat.replay.api_model import EXPORTS, Question
from harness.simulation.checks.api_contract import parameter_names
from harness.simulation.checks.request_work import Call
from impl.api.routing import Operation
from impl.chat.commands import DoneInPart, Missed
from impl.runtime.limits import DEFAULT_LIMITS, Limits

KIB = 1024
MAX_SURCHARGE = 10_000
DELETION_STEP = 100
EXPORT_PAGE = 20
CATCH_UP_STEP = 125
LARGE_READ_WEIGHT = 64
MAX_SINGLE_WEIGHT = 70
"""The weight of the costliest single message, which cannot be split."""


class Price(NamedTuple):
    is_write: bool
    units: int
    per_kib: int = 1  # of a read's response
    is_large: bool = False  # only two such reads can be in flight


WRITE = Price(True, 1)
READ = Price(False, 4)
LIST = Price(False, 20, per_kib=12, is_large=True)
REVOCATIONS = ("end_session", "end_other_sessions", "set_password")
_DELETIONS = ("close_own_account", "close_account", "forget_own_messages", "forget_messages", "delete_chat")
_PRICES = {
    **dict.fromkeys(("status", "livez", "readyz"), Price(False, 0)),
    **dict.fromkeys((*_DELETIONS, "post_to_webhook"), Price(True, 20)),
    **dict.fromkeys(REVOCATIONS, Price(True, 40)),
    **dict.fromkeys(("type", "custom_query"), READ),
    **dict.fromkeys(("compare_states", "download_snapshot"), Price(False, 8000)),
    "metrics": LIST._replace(per_kib=0),
    "read": Price(False, 1),
    "timeline": Price(False, 8, per_kib=2, is_large=True),
    "search": Price(False, 1000, per_kib=4, is_large=True),
    "parse_markdown": Price(False, 20, is_large=True),
}


def price_of(operation: Operation) -> Price:
    if operation.endpoint in _PRICES:
        return _PRICES[operation.endpoint]
    if operation.method != "GET":
        return WRITE
    return LIST if "limit" in parameter_names(operation) else READ


def message_cost(text: str) -> int:
    units = 1 + len(text) // KIB
    if signs := text.count("@"):
        units += min(signs, 50) // 2
        units += len(text) // (100 if "`" in text else 250)
    return units


def write_units(q: Question, calls: Sequence[Call]) -> tuple[float, float]:
    """Return the least and the most that a successful request is charged to the quota for writes."""
    price = price_of(q.operation)
    if not price.is_write:
        return 0, 0

    size = len(q.request.content) // KIB
    units = price.units
    match q.operation.endpoint:
        case "send":
            units = message_cost(q.body["text"])
        case "send_many":
            units = sum(message_cost(message["text"]) for message in q.body["messages"])
        case "post_to_webhook":
            text = calls[-1].commands[0].text
            markers = [character for character in text if character in "*_~"]
            units = max(units, message_cost(text) + len(markers) // 4)
    return max(units, size), max(units, size)


def read_units(q: Question, calls: Sequence[Call], response_bytes: int, limits: Limits) -> tuple[float, float]:
    """Return the least and the most that a successful request is charged to the quota for reads."""
    endpoint = q.operation.endpoint
    price = price_of(q.operation)
    if price.is_write:
        steps = [outcome for call in calls for outcome in call.outcomes if isinstance(outcome, DoneInPart)]
        return DELETION_STEP * len(steps), DELETION_STEP * len(steps)

    kib = response_bytes // KIB
    units = max(price.units, len(q.request.content) // KIB)
    if endpoint in EXPORTS:
        pages = len(calls) - (1 if "chat" in q.path else 2)  # the first calls authorize it
        units += EXPORT_PAGE * pages
        return units + 2 * max(kib - pages - 2, 0), units + 2 * kib  # each piece is rounded down

    units += min(kib * price.per_kib, max(kib, MAX_SURCHARGE))
    if endpoint == "parse_markdown":  # the parser takes a few steps per character at most, and two per marker at least
        texts = q.body["texts"]
        least = sum(1 + min(text.count("*"), 2000) for text in texts)
        return units + least, units + sum(2 + min(4 * len(text), 2000) for text in texts)
    if endpoint == "sync":
        least, most = _catch_up_units(calls, limits)
        is_cut_short = q.query.get("wait", "0") != "0"  # the end of the wait may cancel a step that is paid for
        return units + least, math.inf if is_cut_short else units + most
    return units, units


def _catch_up_units(calls: Sequence[Call], limits: Limits) -> tuple[int, int]:
    """Return the range of the cost of a subscriber's queries. Under small limits, a step costs down to a fifth."""
    sizes = ("catch_up_rows", "catch_up_chats", "read_events")
    share = max(min(getattr(limits, name) / getattr(DEFAULT_LIMITS, name) for name in sizes), 1 / 5)
    replies = [reply for call in calls for reply in call.outcomes if isinstance(reply, Missed)]
    steps = len([reply for reply in replies if not reply.is_all])

    units = READ.units * (len(replies) - steps)
    for reply in replies:
        units += sum(len(event.message.text) for event in reply.events) // KIB + len(reply.chats) // 4
    return units + steps * math.floor(share * CATCH_UP_STEP), units + steps * math.ceil(share * CATCH_UP_STEP)
