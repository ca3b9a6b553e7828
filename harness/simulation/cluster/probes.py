"""Probes the API's validation with requests that differ in one way from a plain valid request.

Each parameter and field of the OpenAPI description takes values just inside and just outside its limits. An invalid
request must get the documented status, and a valid one is checked like any client's.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, TypeAlias

import httpx2

from harness.chat.replay.differences import shortened
from harness.chat.workloads.client_calls import Service
from harness.simulation.checks.api_contract import conforms, described, resolved
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Plan
from impl.api.openapi import OPERATIONS, template
from impl.api.routing import Operation
from impl.http.header_formats import TXN_HEADER, USER_HEADER
from spec.chat.account_types import State

Probe: TypeAlias = tuple[str, str, Any, int]
"""A part of the request, a name in it, its value (a list repeats it), and the required status or 0 if it is valid."""

FILLER = "7kq2x9vw4z"
"""Repeated to any length, it is a valid username and a strong password."""

MALFORMED = (b"", b"{", b"\x1f\x8b", b'"\xff"', "{}".encode("utf-16"), b"[" * 300, b'{"text":"a","text":"b"}')

RULES: dict[str, list[Probe]] = {
    "create_user": [("body", "", {"username": "a", "password": weak}, 422) for weak in ("Passw0rd1987", "0987654321")],
    "send": [("body", "", body, 400) for body in MALFORMED]
    + [("body", "", {"text": "a"} | more, 422) for more in ({"about": 1}, {"kind": "edit"}, {"text": "\ud800"})]
    + [("body", "", b'{"text":"a"}'.ljust(65536 + over), 413 * over) for over in (0, 1)]
    + [("header", "Origin", origin, 403) for origin in ("http://example.test", "http://127.0.0.1:1", "null")]
    + [("header", "Sec-Fetch-Site", "cross-site", 403), ("header", "Sec-Fetch-Site", "same-origin", 0)],
    "read": [("query", "other", 1, 400), ("query", "limit", [1, 1], 400), ("body", "", b"1", 400), ("body", "", {}, 0)]
    + [("header", USER_HEADER, user, 401) for user in ("x", [], ["1", "1"], str(2**63))]
    + [("header", "Authorization", "Bearer 1", 401), ("header", "Via", "a", 403), ("header", "Origin", "null", 0)],
    "join": [("header", TXN_HEADER, ["a", "b"], 422), ("method", "", "PATCH", 405)],
    "members": [("suffix", "", suffix, 404) for suffix in ("%0A", "/", "x", "/1/2")]
    + [("method", "", method, 405) for method in ("POST", "OPTIONS")],
    "make_token": [("body", "", {"label": "a", "scope": "webhook"}, 422)],
    "post_to_webhook": [("path", "token", token, 401) for token in ("x", "%C3%A9", f"tgs_1_{'a' * 43}")],
    "socket": [("header", "Origin", "null", 403), ("header", "Upgrade", "other", 426)],
    "search": [("query", "text", " ".join(map(str, range(32 + over))), 422 * over) for over in (0, 1)],
    "users": [("query", "ids", ",".join("1" * (250 + over)), 422 * over) for over in (0, 1)],
}
"""By endpoint, the probes of the rules in ``docs/chat/http_api.md`` that the description does not express."""


def _values(schema: Any) -> Iterator[Any]:
    """Yield valid and invalid values for a schema, among them those next to its limits."""
    schema, low, high = resolved(schema.get("anyOf", [schema])[0])
    kind, sizes = schema.get("type"), [size for size in (low, low - 1, high, high + 1) if math.isfinite(size)]
    yield from schema.get("enum", ())
    if kind == "object":
        plain = {name: _plain(schema["properties"][name]) for name in schema.get("required", ())}
        yield from (plain, plain | {"other": "1"}, {})
        yield from (plain | {name: value} for name, field in schema["properties"].items() for value in _values(field))
    elif kind == "array":  # a valid one of the greatest length is too expensive
        yield from ([item] for item in _values(schema["items"]))
        yield from ([_plain(schema["items"])] * size for size in (0, high + 1))
    elif kind == "string":
        yield from ((FILLER * size)[:size] for size in sizes)
        yield from ("1", "1 1", "a" * 128, "a" * 129) if "pattern" in schema else ("x",)
    else:
        yield from (*sizes, True, "x")


def _plain(schema: Any) -> Any:
    return next(value for value in _values(schema) if conforms(value, schema))


def _schemas(operation: Operation) -> Iterator[tuple[str, str, Any]]:
    """Yield the place, name and schema of each input of an operation, except for the headers of any format."""
    if operation.is_webhook:  # probes have no token, without which nothing else is read
        return
    for one in described(operation)["parameters"]:
        if one["in"] != "header" or "pattern" in one["schema"]:
            yield one["in"], one["name"], one["schema"]
    if body := described(operation).get("requestBody"):
        yield "body", "", body["content"]["application/json"]["schema"]


@cache
def all_probes() -> Sequence[tuple[Probe, list[Operation]]]:
    """Return each probe with the operations that it applies to."""
    found: dict[str, tuple[Probe, list[Operation]]] = {}
    for operation in OPERATIONS:
        probes = [*RULES.get(operation.endpoint, ())]
        for where, name, schema in _schemas(operation):
            for value in _values(schema):
                if not conforms(value, schema):
                    is_id = where == "path" and not conforms("a", schema)
                    is_too_large = where == "body" and len(json.dumps(value)) > operation.body_max_bytes
                    probes.append((where, name, value, 404 if is_id else 413 if is_too_large else 422))
                elif not (operation.admin_only or operation.endpoint in ("events", "socket") or name == "username"):
                    is_coupled = operation.endpoint == "send" and where == "body" and len(value) > 1
                    is_coupled |= isinstance(value, dict) and value.get("scope") == "webhook"  # needs a chat
                    probes += [] if is_coupled else [(where, name, value, 0)]
        for probe in probes:
            own = operation.endpoint if probe[0] == "body" or operation.endpoint == "read" else ""  # has a fast path
            found.setdefault(repr((probe, own)), (probe, []))[1].append(operation)
    return [*found.values()]


def _has_low_quotas(plan: Plan) -> bool:
    """Return whether the plan's rate limits are enabled and so low that its clients may reach them."""
    writes_per_s = plan.options.get("user_writes_per_s")
    return writes_per_s != 0 and (writes_per_s is not None or "read_cost_per_s" in plan.limits)


async def send_probes(plan: Plan, service: Service, state: State, journal: Journal) -> None:
    """Send ``plan.probes`` probes to a healthy cluster. Consecutive seeds go through all of them."""
    chat = next(chat for chat in state.chat.chats if chat.members)
    has_low_quotas = _has_low_quotas(plan)
    for number in range(plan.seed * plan.probes, (plan.seed + 1) * plan.probes):
        (where, name, value, status), operations = all_probes()[number % len(all_probes())]
        operation, urls = operations[number // len(all_probes()) % len(operations)], [*service.urls.values()]
        parts: dict[str, dict[str, Any]] = {
            "method": {"": operation.method},
            "path": {"chat": chat.chat_id, "user": min(chat.members), "session": 1, "txn_id": 1, "seq": 1, "token": 1},
            "suffix": {"": ""},
            "query": {key: 1 for key in ("ids", "text", "since") if key in operation.query_names},
            "header": {USER_HEADER: str(min(chat.members))},
            "body": {"": next((_plain(schema) for place, _, schema in _schemas(operation) if place == "body"), b"")},
        }
        parts[where][name] = value
        path, body = template(operation.path).format(**parts["path"]), parts["body"][""]
        with suppress(httpx2.TransportError):
            response = await service.http.request(
                parts["method"][""],
                urls[number % len(urls)] + path + parts["suffix"][""],
                params=parts["query"],
                headers=[(key, one) for key, v in parts["header"].items() for one in (v if type(v) is list else [v])],
                content=body if isinstance(body, bytes) else json.dumps(body),
                extensions={"is_invalid": bool(status)},
            )
            needs_login = state.needs_sessions and (operation.admin_only or name == "Via")
            is_limited = isinstance(body, dict) and "password" in body  # counted before its strength is estimated
            is_limited |= has_low_quotas
            is_excused = {503: True, 401: needs_login, 429: is_limited}.get(response.status_code, False)
            if status and response.status_code != status and not is_excused:
                asked = f"{operation.endpoint} with the {where} {name} {shortened(repr(value))}"
                journal.fail("invalid-request", f"{asked} gets {response.status_code} instead of {status}")
