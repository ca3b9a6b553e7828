"""The OpenAPI document is complete and consistent."""

import json
import re
from itertools import combinations
from typing import get_origin

import pytest

from telegraft.harness.simulation.chat.checks.api_contract import conforms, resolved
from telegraft.impl.api import openapi
from telegraft.impl.api.app import create_app
from telegraft.impl.api.cross_site import UNSAFE_GET_PATHS
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import STATUS, FakeService
from telegraft.impl.chat.commands import MESSAGE_KINDS, SendAbout
from telegraft.impl.http import problems

DOCUMENT = json.loads(openapi.document())


@pytest.mark.long
async def test_the_document_is_served():
    answer = await call(create_app(FakeService()), "GET", openapi.PATH, user=None)
    assert answer.json == DOCUMENT
    assert answer.json["openapi"] == "3.1.0"


def test_document_lists_every_message_kind():
    kinds = json.dumps(DOCUMENT["components"]["schemas"]["MessageItem"]["properties"]["kind"])
    assert [kind for kind in MESSAGE_KINDS if f'"{kind}"' not in kinds] == []


def test_every_reference_resolves():
    references = []

    def collect(value):
        if isinstance(value, dict):
            references.extend([value["$ref"]] if "$ref" in value else [])
            value = list(value.values())
        if isinstance(value, list):
            for item in value:
                collect(item)

    collect(DOCUMENT)
    schemas = {f"#/components/schemas/{name}" for name in DOCUMENT["components"]["schemas"]}
    assert references
    assert set(references) <= schemas


def test_every_problem_is_described_or_sent_before_there_is_an_operation():
    described = {kind for operation in OPERATIONS for kind in operation.problems}
    elsewhere = {
        problems.MALFORMED_REQUEST,
        problems.HEADERS_TOO_LARGE,
        problems.NOT_FOUND,
        problems.METHOD_NOT_ALLOWED,
    }
    assert described | elsewhere == set(problems.KINDS)
    assert len({kind.type for kind in problems.KINDS}) == len(problems.KINDS)


def test_no_two_paths_differ_in_names_alone():
    """OpenAPI takes them for one."""
    assert len({re.sub(r"\{\w+\}", "{}", path) for path in DOCUMENT["paths"]}) == len(DOCUMENT["paths"])


def test_bounds_are_in_the_schemas():
    schemas = DOCUMENT["components"]["schemas"]
    assert schemas["NewMessage"]["properties"]["text"]["maxLength"] == 4_000
    assert schemas["NewMessage"]["additionalProperties"] is False
    assert set(schemas["Status"]["properties"]) == set(STATUS.__struct_fields__)


SHORT = {"join_links", "join_offer", "users", "cluster", "cluster_health", "status", "send_many", "parse_markdown"}
"""Lists without pages: a look-up of 250 users at most, 100 join links and the 20 chats of one, the members of the
cluster, the safety copies of a node, and one result for each message or text that was sent."""


def fields_of(model):
    return model.model_fields.values()


def test_every_list_that_can_grow_has_pages():
    lists = {
        operation.endpoint: not {"limit", "since"}.isdisjoint(operation.query_names)
        for operation in OPERATIONS
        if any(get_origin(field.annotation) is tuple for model in operation.responses for field in fields_of(model))
    }
    assert {name for name, has_pages in lists.items() if not has_pages} == SHORT


def test_rare_rejections_are_declared():
    declared = {operation.endpoint: operation.problems for operation in OPERATIONS}
    assert problems.NOT_ALLOWED in declared["leave"]  # a direct chat
    assert problems.NOT_ALLOWED in declared["invite"]
    assert problems.NOT_ALLOWED in declared["create_chat"]  # a retry that makes it private
    assert problems.PASSWORD_CHANGED in declared["log_in"]
    assert problems.NOT_A_MEMBER in declared["socket"]
    assert problems.CHANGE_REFUSED in declared["cluster"]  # on a node that is not a member


def test_get_routes_that_reject_cross_site_requests_declare_it():
    declaring = {one.path for one in OPERATIONS if one.method == "GET" and problems.FOREIGN_PAGE in one.problems}
    assert declaring == UNSAFE_GET_PATHS


# --- what generators rely on -----------------------------------------------------------------------------------------

DESCRIBED = {one["operationId"]: one for methods in DOCUMENT["paths"].values() for one in methods.values()}


def query_schemas(operation):
    return {one["name"]: one["schema"] for one in operation["parameters"] if one["in"] == "query"}


def success_schemas(operation):
    schema = operation["responses"].get("200", {}).get("content", {}).get("application/json", {}).get("schema", {})
    names = [one["$ref"].rpartition("/")[2] for one in schema.get("anyOf", [schema]) if "$ref" in one]
    return [DOCUMENT["components"]["schemas"][name] for name in names]


def test_operation_ids_are_unique():
    assert len(DESCRIBED) == len(OPERATIONS)


def test_no_position_has_a_default_that_would_conflict_with_another():
    for name, operation in DESCRIBED.items():
        with_default = {key for key, schema in query_schemas(operation).items() if "default" in schema}
        assert with_default.isdisjoint({"after", "before", "around"}), name


def fields_with_a_default(schema):
    """Yield the fields, at any depth, that openapi-typescript takes to be always present although they are optional."""
    schema = resolved(schema)[0]
    fields = schema.get("properties", {})
    yield from (name for name, field in fields.items() if "default" in field)
    for inner in filter(None, (*fields.values(), *schema.get("anyOf", ()), schema.get("items"))):
        yield from fields_with_a_default(inner)


def test_optional_field_of_a_request_states_its_default_only_in_words():
    for name, operation in DESCRIBED.items():
        for content in operation.get("requestBody", {}).get("content", {}).values():
            assert [*fields_with_a_default(content["schema"])] == [], name
    assert 'Default: `"read"`' in DOCUMENT["components"]["schemas"]["NewToken"]["properties"]["scope"]["description"]


@pytest.mark.parametrize("model", ["Timeline", "MessagePage", "StoredFilePage", "ProblemDetails"])
def test_field_that_a_response_may_lack_has_no_default(model):
    assert [*fields_with_a_default(DOCUMENT["components"]["schemas"][model])] == []


def test_cursor_has_the_type_of_the_parameter_that_takes_it():
    pages = [(one, page) for one in DESCRIBED.values() for page in success_schemas(one) if "next" in page["properties"]]
    assert pages
    for operation, page in pages:
        query = query_schemas(operation)
        parameter = query.get("after") or query["before"]
        assert page["properties"]["next"]["anyOf"][0]["type"] == parameter["type"], operation["operationId"]


def test_no_response_fits_an_earlier_alternative():
    for name, operation in DESCRIBED.items():
        for earlier, later in combinations(success_schemas(operation), 2):
            assert set(earlier["required"]) - set(later["properties"]), name


PUBLIC = {
    *("log_in", "redeem_reset_code", "join_offer", "registration", "post_to_webhook", "cluster_health"),
    *("status", "metrics", "livez", "readyz", "openapi", "openapi_at_the_root"),
}
"""The operations that ignore the header ``Authorization``."""

MAY_BE_EMPTY = ("NewSession", "PasswordReset", "Claim", "JoinSecret", "NewTopic")
"""The bodies whose required texts are only compared, or remove something if they are empty."""


ROUTES = [(path, method, one) for path, methods in DOCUMENT["paths"].items() for method, one in methods.items()]


def assert_bounded(name, schema, *, needs_content):
    if "default" in schema:
        assert conforms(schema["default"], schema), name
        assert schema["default"] is not True, name
    schema, low, high = resolved(schema.get("anyOf", [schema])[0])
    kind = schema.get("type")

    if kind == "object":
        assert schema["additionalProperties"] is False, name
        for key, field in schema["properties"].items():
            is_needed = key in schema.get("required", ()) and schema["title"] not in MAY_BE_EMPTY
            assert_bounded(f"{name}.{key}", field, needs_content=is_needed)
    elif kind in ("array", "integer", "string") and "enum" not in schema and "}" not in schema.get("pattern", ""):
        assert high <= 2**63, name
        assert low >= 0 or (kind == "string" and not needs_content), name
        assert low <= 1 or name.endswith(("password", "new")), name
    if kind == "array":
        assert_bounded(name, schema["items"], needs_content=False)
    if kind == "integer":
        assert schema["format"] == "int64", name


def test_every_input_is_bounded_and_required_only_if_it_must_be():
    for path, _, operation in ROUTES:
        name = operation["operationId"]
        in_path = set(re.findall(r"{(\w+)}", path))
        assert {one["name"] for one in operation["parameters"] if one["in"] == "path"} == in_path, name
        for parameter in operation["parameters"]:
            key = parameter["name"]
            assert parameter["required"] == (key in (*in_path, "text") or (name, key) == ("remove_files", "ids")), (
                name,
                key,
            )
            if parameter["in"] != "header":
                assert parameter.get("description") == parameter["schema"].get("description"), (name, key)
            if parameter["in"] != "header" and key != "token":
                assert_bounded(f"{key} of {name}", parameter["schema"], needs_content=parameter["required"])

        if body := operation.get("requestBody"):
            assert body["required"], name
            if name in ("put_chunk", "upload_file"):
                assert body["content"]["application/octet-stream"]["schema"]["format"] == "binary"
            elif name != "post_to_webhook":
                assert_bounded(name, body["content"]["application/json"]["schema"], needs_content=True)


def test_every_operation_is_explained_and_lists_only_the_features_that_it_has():
    for _, method, operation in ROUTES:
        name = operation["operationId"]
        responses = operation["responses"]
        assert "" not in (operation["summary"], operation.get("description")), name
        assert (operation.get("security") == []) == (name in PUBLIC), name
        assert ("304" in responses) == ("504" not in responses) == (method == "get"), name
        assert ("413" in responses) == ("requestBody" in operation), name
        is_conditional = any(parameter["name"] == "If-None-Match" for parameter in operation["parameters"])
        assert is_conditional == ("ETag" in responses[min(responses)]["headers"]), name


def test_every_success_has_an_extensible_schema_and_links_to_the_operations_that_take_its_ids():
    assert DOCUMENT["components"]["schemas"]["Sent"]["properties"]["seq"]["format"] == "int64"
    paths = {operation["operationId"]: path for path, _, operation in ROUTES}
    for name, operation in DESCRIBED.items():
        success = operation["responses"][min(operation["responses"])]
        ids = []
        for media_type, content in success.get("content", {}).items():
            models = [resolved(model)[0] for model in content["schema"].get("anyOf", [content["schema"]])]
            is_json = media_type == "application/json"
            assert (models[0]["type"] == "object") == is_json, name
            assert (models[0].get("format") == "binary") == (not is_json and not media_type.startswith("text/")), name
            assert "properties" in models[0] or not is_json or "openapi" in name, name
            assert not any("additionalProperties" in model for model in models), name

            fields = [model.get("properties", {}) for model in models]
            assert len(fields[0]) == max(map(len, fields)), name
            kinds = ("user", "chat", "session", "file", "link")
            ids = [f"{{{kind}}}" for kind in kinds if all(f"{kind}_id" in one for one in fields)]
        assert success["links"].keys() == {other for other, path in paths.items() if any(one in path for one in ids)}


async def test_only_the_route_with_a_sequence_number_deletes_a_message():
    service = FakeService()
    app = create_app(service)
    assert (await call(app, "DELETE", "/v1/chats/9/messages/3", headers={"Idempotency-Key": "t"})).status == 405
    await call(app, "DELETE", "/v1/chats/9/messages-by-seq/3", headers={"Idempotency-Key": "t"})
    assert service.commands == [SendAbout(7, 9, "t", "delete", 3, "")]


async def test_a_chat_with_the_field_is_private_is_refused_and_not_created_as_public():
    service = FakeService()
    answer = await call(create_app(service), "POST", "/v1/chats", b'{"name": "tea", "is_private": true}')
    assert (answer.status, service.commands) == (422, [])
    assert "is_private" in answer.json["detail"]
