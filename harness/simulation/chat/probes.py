"""Probes the API's validation with requests that differ in one way from a plain valid request.

Each parameter and field of the OpenAPI description takes values just inside and just outside its limits. An invalid
request must get the documented status and be told its flaw, and a valid one is checked like any client's.
"""

import json
import math
import re
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

import httpx2

from telegraft.harness.chat.replay.differences import shortened
from telegraft.harness.chat.workloads.client_calls import Service
from telegraft.harness.chat.workloads.files import LARGEST
from telegraft.harness.simulation.chat.checks.api_contract import conforms, described, header_errors, resolved
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.impl.api.openapi import OPERATIONS, template
from telegraft.impl.api.routing import Operation
from telegraft.impl.http.header_formats import TXN_HEADER, USER_HEADER
from telegraft.spec.chat.account_types import State


class Probe(NamedTuple):
    where: str  # a part of the request
    name: str
    value: Any  # a list repeats it
    status: int  # or ``VALID``
    hints: tuple[str, ...] = ()  # the limits, names and values that the refusal must mention
    fields: tuple[str, ...] = ()  # those that it must list as invalid, if known


VALID = 0

FILLER = "7kq2x9vw4z"
"""Repeated to any length, it is a valid username and a strong password."""

MALFORMED = (
    b"",
    b"{",
    b"\x1f\x8b",
    b'{"text":"\xff"}',
    "{}".encode("utf-16"),
    b"[" * 300,
    b'["\\ud800"]',
    b'{"kind":"text","text":"a","text":"b"}',
    *(b'{"text":"%b","text":"%b"}' % (text, text) for text in (b"a", b'\\"', b"\\\\")),
    b'{"text":"\\\\","text":"\\\\","text":"\\\\"}',
)
"""Bodies that are not JSON, or are ambiguous."""

MESSAGE = {"chat_id": "1", "txn_id": "a", "text": "a"}
TOO_LARGE = str(2**63)


def _probes(where: str, name: str, values: Sequence[Any], status: int, *hints: str) -> list[Probe]:
    return [Probe(where, name, value, status, hints) for value in values]


def _invalid(where: str, name: str, value: Any, field: str, *hints: str) -> Probe:
    return Probe(where, name, value, 422, hints, (field,))


RULES: dict[str, list[Probe]] = {
    "create_user": [
        _invalid("body", "", {"username": "a", "password": "Passw0rd1987"}, "password"),
        _invalid("body", "", {"username": "a", "password": "7kq2x9vw4"}, "password", "10"),
        _invalid("body", "", {"username": "Ann"}, "username"),
        _invalid("body", "", {"username": "a", "join_secret": "a"}, "password"),
    ],
    "create_join_link": [_invalid("body", "", {"chat_ids": ["1", TOO_LARGE]}, "chat_ids.1")],
    "set_profile": [_invalid("body", "", {field: "a\nb"}, field) for field in ("name", "about")],
    "send": [
        *_probes("body", "", MALFORMED, 400),
        *(_invalid("body", "", body, "text") for body in ({}, {"text": ""})),
        _invalid("body", "", {"text": "a", "kind": "edit", "about": 1, "files": ["1"]}, "files"),
        _invalid("body", "", {"text": "a", "about": 1}, "about"),
        _invalid("body", "", {"text": "a", "kind": "edit"}, "about"),
        _invalid("body", "", {"text": "a" * 33, "kind": "react", "about": 1}, "text", "32"),
        _invalid("body", "", {"text": "ab\ud800"}, "text"),
        _invalid("body", "", {"\udc00": "a"}, "body"),
        _invalid("body", "", {"text": "a", "kind": "reply", "about": "1"}, "about"),
        _invalid("body", "", b"[]", "body"),
        Probe("body", "", b'{"text":"a"}'.ljust(65536), VALID),
        Probe("body", "", b'{"text":"a"}'.ljust(65537), 413),
        Probe("path", "chat", TOO_LARGE, 404),
        Probe("path", "txn_id", "a/b%25", VALID),
        _invalid("path", "txn_id", "ab%0A", "txn_id"),
        _invalid("path", "txn_id", "a%0Ab", "txn_id"),
        _invalid("path", "txn_id", "a" * 129, "txn_id", "128"),
        _invalid("path", "txn_id", "", "txn_id"),
    ],
    "send_many": [
        _invalid("body", "", {"messages": [MESSAGE, MESSAGE | {"chat_id": TOO_LARGE}]}, "messages.1.chat_id"),
        _invalid("body", "", {"messages": [MESSAGE, MESSAGE | {"text": "\ud800"}]}, "messages.1.text"),
        Probe("body", "", b'{"messages":[{"chat_id":"1","txn_id":"a","text":"a","text":"b"}]}', 400),
        Probe("body", "", json.dumps({"messages": [MESSAGE]}).encode().ljust(131073), 413),
    ],
    "begin_upload": [Probe("body", "", {"name": "a", "size": LARGEST + 1}, 413, (str(LARGEST),))],
    "put_chunk": [Probe("body", "", bytes(65537), 404)],  # two chunks, of an upload that does not exist
    "read": [
        Probe("query", "other", 1, 400, ("other", "limit")),
        Probe("query", "limit", [1, 1], 400, ("limit",)),
        Probe("body", "", b"1", 400),
        Probe("body", "", {}, VALID),
        Probe("path", "chat", TOO_LARGE, 404),
        *_probes("header", USER_HEADER, ["x", [], ["1", "1"], TOO_LARGE], 401, USER_HEADER),
        Probe("header", "Authorization", "Bearer 1", 401),
        Probe("header", "Via", "a", 403),
        _invalid("suffix", "", "?before=1&after=1", "before"),
        _invalid("suffix", "", "?before=1&around=1", "around"),
    ],
    "timeline": [
        _invalid("suffix", "", "?after=1&seqs=1", "seqs"),
        _invalid("suffix", "", "?before=1&after=1", "after"),
    ],
    "join": [
        _invalid("header", TXN_HEADER, ["a", "b"], TXN_HEADER),
        Probe("method", "", "PATCH", 405, ("DELETE, PUT",)),
    ],
    "members": [
        *_probes("suffix", "", ["%0A", "/", "x", "/1/2"], 404),
        *_probes("method", "", ["POST", "OPTIONS"], 405, "GET, HEAD"),
    ],
    "make_token": [
        _invalid("body", "", {"label": "a", "scope": "webhook"}, "chat_id"),
        _invalid("body", "", {"label": "a", "scope": "backup", "chat_id": "1"}, "chat_id"),
        Probe("body", "", {"label": "a", "chat_id": TOO_LARGE}, 404),
    ],
    "post_to_webhook": _probes("path", "token", ["x", "%C3%A9", "a%20b", f"tgs_1_{'a' * 43}"], 401),
    "events": [_invalid("suffix", "", "?chat=1&invitations=true", "invitations")],
    "sync": [_invalid("query", "since", "", "since"), Probe("query", "since", "007", VALID)],
    "search": [
        Probe("query", "text", " ".join(map(str, range(32))), VALID),
        _invalid("query", "text", " ".join(map(str, range(33))), "text", "32"),
    ],
    "users": [
        Probe("query", "ids", ",".join("1" * 250), VALID),
        Probe("suffix", "", "?username=" + "a" * 64, VALID),
        _invalid("query", "ids", ",".join("1" * 251), "ids", "250"),
        *(_invalid("suffix", "", query, "ids") for query in ("?", "?ids=1&username=a")),
    ],
    "custom_command": [_invalid("body", "", b'{"command":[NaN]}', "command")],
    "custom_query": [_invalid("body", "", b'{"query":1e999}', "query"), Probe("header", USER_HEADER, [], VALID)],
    "custom_digests": _probes("suffix", "", ["?", "?limit=1"], VALID),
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
            yield (FILLER * size)[size % 7 :][:size]  # so that a long password does not begin like a long username
        if "pattern" in schema and conforms("a", schema):
            yield from ("1", "1 1", "a" * 128, "a" * 129)
        elif "pattern" in schema:
            yield from ("1", "0", "1 1")
        else:
            yield "x"
    else:
        yield from (*sizes, True)
        if kind != "integer":
            yield "x"


def _valid_value(schema: Any) -> Any:
    """Return the first valid value for a schema."""
    return next(value for value in _test_values(schema) if conforms(value, schema))


def _flaws(value: Any, schema: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yield the path of each invalid part of a value, with the limit or the allowed value that explains its flaw."""
    if conforms(value, schema):
        return
    schema, low, high = resolved(schema.get("anyOf", [schema])[0])
    size = value if isinstance(value, int) else len(value)

    if isinstance(value, dict):
        for name in sorted({*value, *schema.get("required", ())}):
            field = f"{path}.{name}".lstrip(".")
            if name not in value or name not in schema["properties"]:
                yield field, ""
            else:
                yield from _flaws(value[name], schema["properties"][name], field)
    elif not conforms(value, {"type": schema["type"], "items": True}):
        yield path, ""
    elif not low <= size <= high:
        yield path, str(low if size < low else high)
    elif isinstance(value, list):
        yield from _flaws(value[0], schema["items"], f"{path}.0")
    else:
        yield path, schema.get("enum", [""])[0]


def _schemas(operation: Operation) -> Iterator[tuple[str, str, Any]]:
    """Yield the location, name and schema of each input of an operation. Headers without a pattern are skipped."""
    if operation.is_webhook:  # without a valid token, a webhook is refused before its inputs are validated
        return
    for parameter in described(operation)["parameters"]:
        if parameter["in"] != "header" or "pattern" in parameter["schema"]:
            yield parameter["in"], parameter["name"], parameter["schema"]
    if operation.request is not None:
        yield "body", "", described(operation)["requestBody"]["content"]["application/json"]["schema"]


def _rejection_status(operation: Operation, where: str, schema: Any, value: Any) -> int:
    """Return the HTTP status with which a node must reject ``value``, which violates ``schema``."""
    is_numeric_id = where == "path" and not conforms("a", schema)
    if is_numeric_id and conforms(0, schema):
        return 409  # the number of a chunk
    if is_numeric_id:
        return 404
    if where == "body" and len(json.dumps(value)) > operation.body_max_bytes:
        return 413
    return 422


def _may_send_as_valid(operation: Operation, where: str, name: str, value: Any) -> bool:
    """Return whether to send a value that its schema allows.

    The request must not change settings, open an endless stream, or break a rule that the schema does not express.
    """
    if operation.admin_only or operation.endpoint in ("events", "socket", "close_own_account") or name == "username":
        return False
    if operation.endpoint == "send" and where == "body" and (len(value) > 1 or not value.get("text")):
        return False  # a message's optional fields depend on each other
    if operation.endpoint == "begin_upload" and where == "body":
        return bool(value["size"] <= LARGEST)
    if operation.endpoint == "subscribe_push":
        return False  # the URL's host must be on the node's list
    if operation.endpoint == "create_user" and where == "body":
        return "join_secret" not in value  # it needs a password
    needs_chat = isinstance(value, dict) and value.get("scope") == "webhook"
    return not needs_chat


def _probes_of(operation: Operation) -> Iterator[Probe]:
    """Yield an operation's probes: those listed in ``RULES``, and those derived from its schemas."""
    yield from RULES.get(operation.endpoint, ())
    for where, name, schema in _schemas(operation):
        for value in _test_values(schema):
            if not conforms(value, schema):
                status = _rejection_status(operation, where, schema, value)
                flaws = dict(_flaws(value, schema, name)) if status == 422 else {}
                yield Probe(where, name, value, status, tuple(flaws.values()), tuple(flaws))
            elif _may_send_as_valid(operation, where, name, value):
                yield Probe(where, name, value, VALID)


@cache
def all_probes() -> Sequence[tuple[Probe, list[Operation]]]:
    """Return every validation probe, paired with the API operations to which it applies."""
    groups: dict[str, tuple[Probe, list[Operation]]] = {}
    for operation in OPERATIONS:
        for probe in _probes_of(operation):
            # Parameters are validated by common code, so operations can share those probes. Bodies are specific to
            # an operation, and the parameters of a page also decide its weight.
            is_shared = probe.where != "body" and operation.endpoint != "read"
            key = repr(probe)  # the probe itself may contain an unhashable value
            if not is_shared:
                key += operation.endpoint
            elif probe.where == "query" and probe.name != "consistency":  # a page's parameters are read together
                key += repr([name for name in operation.query_names if name != "consistency"])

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
    body: Any = b""
    for where, _, schema in _schemas(operation):
        if where == "body":
            body = {"text": "a"} if operation.endpoint == "send" else _valid_value(schema)

    return {
        "method": {"": operation.method},
        "path": dict.fromkeys(re.findall(r"\{(\w+)", operation.path), 1) | {"chat": chat_id, "user": user_id},
        "suffix": {"": ""},
        "query": {key: 1 for key in ("ids", "text", "since") if key in operation.query_names},
        "header": {USER_HEADER: str(user_id)},
        "body": {"": body},
    }


async def _send(
    service: Service, url_template: str, parts: dict[str, dict[str, Any]], *, is_invalid: bool
) -> httpx2.Response:
    """Send the request in ``parts`` (see ``_valid_request``). A query in the suffix replaces the usual one."""
    headers = []
    for name, value in parts["header"].items():
        if isinstance(value, list):
            headers += [(name, item) for item in value]
        else:
            headers.append((name, value))

    body = parts["body"][""]
    return await service.http.request(
        parts["method"][""],
        url_template.format(**parts["path"]) + parts["suffix"][""],
        params=None if "?" in parts["suffix"][""] else parts["query"],
        headers=headers,
        content=body if isinstance(body, bytes) else json.dumps(body),
        extensions={"is_invalid": is_invalid},
    )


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


def _refusal_error(probe: Probe, response: httpx2.Response) -> str:
    """Describe what is wrong with the response to an invalid request, or return ""."""
    if response.status_code != probe.status:
        return f"gets {response.status_code} instead of {probe.status}"

    problem = response.json()
    fields = sorted(error["field"] for error in problem.get("errors", ()))
    if probe.fields and fields != sorted(probe.fields):
        return f"is told that {fields} are invalid, instead of {list(probe.fields)}"
    detail = re.sub(r"(?<=\d),(?=\d)", "", problem["detail"])  # without separators of thousands
    if probe.status == 405:
        detail = response.headers.get("Allow", "")
    for hint in probe.hints:
        if hint not in detail:
            return f"is refused without a mention of {hint}"
    return next(header_errors(response.request, response), "")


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

        parts = _valid_request(operation, chat.chat_id, min(chat.members))
        parts[probe.where][probe.name] = probe.value
        try:
            response = await _send(service, url_template, parts, is_invalid=probe.status != VALID)
        except httpx2.TransportError:
            continue

        if probe.status == VALID or response.status_code in _earlier_refusals(plan, state, operation, parts):
            continue
        if error := _refusal_error(probe, response):
            request = f"{operation.endpoint} with the {probe.where} {probe.name} {shortened(repr(probe.value))}"
            journal.fail("invalid-request", f"{request} {error}: {shortened(response.text, 300)}")
