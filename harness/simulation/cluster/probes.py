"""Probes the API's validation with requests that differ in one way from a plain valid request.

Each parameter and field of the OpenAPI description takes values just inside and just outside its limits. An invalid
request must get the documented status, and a valid one is checked like any client's.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Sequence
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
"""A part of the request, a name in it, its value (a list repeats it), and the required status or ``VALID``."""

VALID = 0

FILLER = "7kq2x9vw4z"
"""Repeated to any length, it is a valid username and a strong password."""

MALFORMED = (b"", b"{", b"\x1f\x8b", b'"\xff"', "{}".encode("utf-16"), b"[" * 300, b'{"text":"a","text":"b"}')


def _probes(where: str, name: str, values: Sequence[Any], status: int) -> list[Probe]:
    return [(where, name, value, status) for value in values]


RULES: dict[str, list[Probe]] = {
    "create_user": [
        ("body", "", {"username": "a", "password": "Passw0rd1987"}, 422),
        ("body", "", {"username": "a", "password": "0987654321"}, 422),
    ],
    "send": [
        *_probes("body", "", MALFORMED, 400),
        *_probes("body", "", [{"text": "a", "about": 1}, {"text": "a", "kind": "edit"}, {"text": "\ud800"}], 422),
        ("body", "", b'{"text":"a"}'.ljust(65536), VALID),
        ("body", "", b'{"text":"a"}'.ljust(65537), 413),
        *_probes("header", "Origin", ["http://example.test", "http://127.0.0.1:1", "null"], 403),
        ("header", "Sec-Fetch-Site", "cross-site", 403),
        ("header", "Sec-Fetch-Site", "same-origin", VALID),
    ],
    "read": [
        ("query", "other", 1, 400),
        ("query", "limit", [1, 1], 400),
        ("body", "", b"1", 400),
        ("body", "", {}, VALID),
        *_probes("header", USER_HEADER, ["x", [], ["1", "1"], str(2**63)], 401),
        ("header", "Authorization", "Bearer 1", 401),
        ("header", "Via", "a", 403),
        ("header", "Origin", "null", VALID),
    ],
    "join": [("header", TXN_HEADER, ["a", "b"], 422), ("method", "", "PATCH", 405)],
    "members": [
        *_probes("suffix", "", ["%0A", "/", "x", "/1/2"], 404),
        *_probes("method", "", ["POST", "OPTIONS"], 405),
    ],
    "make_token": [("body", "", {"label": "a", "scope": "webhook"}, 422)],
    "post_to_webhook": _probes("path", "token", ["x", "%C3%A9", f"tgs_1_{'a' * 43}"], 401),
    "socket": [("header", "Origin", "null", 403), ("header", "Upgrade", "other", 426)],
    "search": [
        ("query", "text", " ".join(map(str, range(32))), VALID),
        ("query", "text", " ".join(map(str, range(33))), 422),
    ],
    "users": [("query", "ids", ",".join("1" * 250), VALID), ("query", "ids", ",".join("1" * 251), 422)],
}
"""By endpoint, the probes of the rules in ``docs/chat/http_api.md`` that the description does not express."""


def _test_values(schema: Any) -> Iterator[Any]:
    """Yield valid and invalid values for a JSON schema, including those on both sides of each limit."""
    alternatives = schema.get("anyOf", [schema])
    schema, low, high = resolved(alternatives[0])
    kind = schema.get("type")
    sizes = [size for size in (low, low - 1, high, high + 1) if math.isfinite(size)]

    yield from schema.get("enum", ())
    if kind == "object":
        minimal = {name: _valid_value(schema["properties"][name]) for name in schema.get("required", ())}
        yield from (minimal, minimal | {"other": "1"}, {})
        for name, field in schema["properties"].items():
            for value in _test_values(field):
                yield minimal | {name: value}
    elif kind == "array":  # the longest valid array is left out, because it is too expensive to execute
        for item in _test_values(schema["items"]):
            yield [item]
        yield []
        yield [_valid_value(schema["items"])] * (high + 1)
    elif kind == "string":
        for size in sizes:
            yield (FILLER * size)[:size]
        if "pattern" in schema:
            yield from ("1", "1 1", "a" * 128, "a" * 129)
        else:
            yield "x"
    else:
        yield from (*sizes, True, "x")


def _valid_value(schema: Any) -> Any:
    """Return the first valid value for a schema."""
    return next(value for value in _test_values(schema) if conforms(value, schema))


def _schemas(operation: Operation) -> Iterator[tuple[str, str, Any]]:
    """Yield the location, name and schema of each input of an operation. Headers without a pattern are skipped."""
    if operation.is_webhook:  # without a valid token, a webhook is refused before its inputs are validated
        return
    for parameter in described(operation)["parameters"]:
        if parameter["in"] != "header" or "pattern" in parameter["schema"]:
            yield parameter["in"], parameter["name"], parameter["schema"]
    if body := described(operation).get("requestBody"):
        yield "body", "", body["content"]["application/json"]["schema"]


def _rejection_status(operation: Operation, where: str, schema: Any, value: Any) -> int:
    """Return the HTTP status with which a node must reject ``value``, which violates ``schema``."""
    is_numeric_id = where == "path" and not conforms("a", schema)
    if is_numeric_id:
        return 404
    if where == "body" and len(json.dumps(value)) > operation.body_max_bytes:
        return 413
    return 422


def _may_send_as_valid(operation: Operation, where: str, name: str, value: Any) -> bool:
    """Return whether to send a value that its schema allows.

    The request must not change settings, open an endless stream, or break a rule that the schema does not express.
    """
    if operation.admin_only or operation.endpoint in ("events", "socket") or name == "username":
        return False
    if operation.endpoint == "send" and where == "body" and len(value) > 1:
        return False  # a message's optional fields depend on each other
    needs_chat = isinstance(value, dict) and value.get("scope") == "webhook"
    return not needs_chat


def _probes_of(operation: Operation) -> Iterator[Probe]:
    """Yield an operation's probes: those listed in ``RULES``, and those derived from its schemas."""
    yield from RULES.get(operation.endpoint, ())
    for where, name, schema in _schemas(operation):
        for value in _test_values(schema):
            if not conforms(value, schema):
                yield where, name, value, _rejection_status(operation, where, schema, value)
            elif _may_send_as_valid(operation, where, name, value):
                yield where, name, value, VALID


@cache
def all_probes() -> Sequence[tuple[Probe, list[Operation]]]:
    """Return every validation probe, paired with the API operations to which it applies."""
    groups: dict[str, tuple[Probe, list[Operation]]] = {}
    for operation in OPERATIONS:
        for probe in _probes_of(operation):
            # Parameters are validated by common code, so operations can share those probes. Bodies are specific to
            # an operation, and reads have their own validation in the fast path.
            where, *_ = probe
            is_shared = where != "body" and operation.endpoint != "read"
            key = repr(probe)  # the probe itself may contain an unhashable value
            if not is_shared:
                key += operation.endpoint

            _, operations = groups.setdefault(key, (probe, []))
            operations.append(operation)
    return list(groups.values())


def _has_low_quotas(plan: Plan) -> bool:
    """Return whether the plan's rate limits are enabled and so low that its clients may reach them."""
    writes_per_s = plan.options.get("user_writes_per_s")
    if writes_per_s == 0:
        return False
    return writes_per_s is not None or "read_cost_per_s" in plan.limits


def _valid_request(operation: Operation, chat_id: int, user_id: int) -> dict[str, dict[str, Any]]:
    """Return a valid request as ``parts[where][name]``, so that a probe can replace one value.

    The parts that have only one value, such as the body, keep it under the name "".
    """
    body = b""
    for where, _, schema in _schemas(operation):
        if where == "body":
            body = _valid_value(schema)

    return {
        "method": {"": operation.method},
        "path": {"chat": chat_id, "user": user_id, "session": 1, "txn_id": 1, "seq": 1, "token": 1},
        "suffix": {"": ""},
        "query": {key: 1 for key in ("ids", "text", "since") if key in operation.query_names},
        "header": {USER_HEADER: str(user_id)},
        "body": {"": body},
    }


async def _send(service: Service, url_template: str, parts: dict[str, dict[str, Any]], *, is_invalid: bool) -> int:
    """Send the request in ``parts`` (see ``_valid_request``), and return the status of the response."""
    headers = []
    for name, value in parts["header"].items():
        if isinstance(value, list):
            headers += [(name, item) for item in value]
        else:
            headers.append((name, value))

    body = parts["body"][""]
    response = await service.http.request(
        parts["method"][""],
        url_template.format(**parts["path"]) + parts["suffix"][""],
        params=parts["query"],
        headers=headers,
        content=body if isinstance(body, bytes) else json.dumps(body),
        extensions={"is_invalid": is_invalid},
    )
    return response.status_code


def _earlier_refusals(plan: Plan, state: State, operation: Operation, parts: dict[str, dict[str, Any]]) -> set[int]:
    """Return the statuses with which a node may refuse a request before it validates it."""
    statuses = {503}
    if state.needs_sessions and (operation.admin_only or "Via" in parts["header"]):
        statuses.add(401)

    body = parts["body"][""]
    has_password = isinstance(body, dict) and "password" in body  # counted before its strength is estimated
    if has_password or _has_low_quotas(plan):
        statuses.add(429)
    return statuses


async def send_probes(plan: Plan, service: Service, state: State, journal: Journal) -> None:
    """Send ``plan.probes`` validation probes to a healthy cluster, and check the status of each invalid request.

    Each seed starts where the previous seed stopped, so that consecutive seeds cover all probes.
    """
    chat = next(chat for chat in state.chat.chats if chat.members)
    for number in range(plan.seed * plan.probes, (plan.seed + 1) * plan.probes):
        # A probe may apply to several operations. Each pass through the list uses the next one.
        passes, position = divmod(number, len(all_probes()))
        probe, operations = all_probes()[position]
        operation = operations[passes % len(operations)]
        urls = list(service.urls.values())
        url_template = urls[number % len(urls)] + template(operation.path)

        where, name, value, expected = probe
        parts = _valid_request(operation, chat.chat_id, min(chat.members))
        parts[where][name] = value
        try:
            status = await _send(service, url_template, parts, is_invalid=expected != VALID)
        except httpx2.TransportError:
            continue

        is_wrong = expected != VALID and status != expected
        if is_wrong and status not in _earlier_refusals(plan, state, operation, parts):
            request = f"{operation.endpoint} with the {where} {name} {shortened(repr(value))}"
            journal.fail("invalid-request", f"{request} gets {status} instead of {expected}")
