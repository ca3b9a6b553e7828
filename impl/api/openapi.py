"""Generates the OpenAPI 3.1 document from the declared operations.

It lists every possible status and problem type, because a client cannot know whether an undocumented status is safe to
retry.
"""

import functools
import json
import re
from typing import Any

from pydantic import BaseModel
from pydantic.json_schema import GenerateJsonSchema, models_json_schema
lazy from pydantic_core.core_schema import ModelField

from telegraft.impl.api import schemas as bodies
from telegraft.impl.api.endpoints.accounts import AccountEndpoints
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.endpoints.chats import ChatEndpoints
from telegraft.impl.api.endpoints.cluster import ClusterEndpoints
from telegraft.impl.api.endpoints.directory import DirectoryEndpoints
from telegraft.impl.api.endpoints.exports import ExportEndpoints
from telegraft.impl.api.endpoints.files import FileEndpoints
from telegraft.impl.api.endpoints.join_links import JoinLinkEndpoints
from telegraft.impl.api.endpoints.markdown import MarkdownEndpoints
from telegraft.impl.api.endpoints.node import NodeEndpoints
from telegraft.impl.api.endpoints.plugin import PluginEndpoints
from telegraft.impl.api.endpoints.push import PushEndpoints
from telegraft.impl.api.endpoints.subscriptions import SubscriptionEndpoints
from telegraft.impl.api.endpoints.timeline import TimelineEndpoints
from telegraft.impl.api.endpoints.user_views import UserViewEndpoints
from telegraft.impl.api.endpoints.webhooks import WebhookEndpoints
from telegraft.impl.api.routing import Operation, operations_of
from telegraft.impl.http import header_formats
from telegraft.impl.http.problems import HEADERS, METHOD_NOT_ALLOWED, Kind

PATH = "/v1/openapi.json"


class OpenApiEndpoints(EndpointGroup):
    @Operation("GET", PATH, is_public=True, cache_control="no-cache")
    async def openapi(self) -> bytes:
        """Get this OpenAPI document."""
        return await self._context.environment.thread_pool(1)(document)  # the first call takes 0.1 s

    @Operation("GET", "/openapi.json", is_public=True, cache_control="no-cache")
    async def openapi_at_the_root(self) -> bytes:
        """Get this OpenAPI document at the conventional path."""
        return await self.openapi()


ENDPOINT_GROUPS: tuple[type[EndpointGroup], ...] = (
    AccountEndpoints,
    JoinLinkEndpoints,
    ChatEndpoints,
    TimelineEndpoints,
    UserViewEndpoints,
    DirectoryEndpoints,
    FileEndpoints,
    ExportEndpoints,
    MarkdownEndpoints,
    WebhookEndpoints,
    SubscriptionEndpoints,
    PushEndpoints,
    PluginEndpoints,
    ClusterEndpoints,
    NodeEndpoints,
    OpenApiEndpoints,
)

OPERATIONS = operations_of(*ENDPOINT_GROUPS)

_LOGIN_HELP = (
    "`POST /v1/users` creates a user, and `POST /v1/sessions` exchanges a username and password for a token. "
    "Send it in the header `Authorization: Bearer <token>`. `needs_sessions` in `GET /v1/status` shows whether "
    "login is required."
)
_IF_NONE_MATCH = {
    "in": "header",
    "name": "If-None-Match",
    "required": False,
    "schema": {"type": "string", "description": "The `ETag` of a cached response; 304 if it is unchanged."},
}
_BINARY = {"type": "string", "format": "binary"}
_CONVERTOR = re.compile(r":\w+\}")
_REF = "#/components/schemas/{model}"


@functools.cache
def document() -> bytes:
    """Return the OpenAPI document as JSON."""
    paths: dict[str, dict[str, Any]] = {}
    for operation in OPERATIONS:
        methods = paths.setdefault(template(operation.path), {})
        methods[operation.method.lower()] = _describe(operation)

    return json.dumps(
        {
            "openapi": "3.1.0",
            "info": {
                "title": "Telegraft",
                "version": "1",
                "description": (
                    f"A replicated chat service. {_LOGIN_HELP} 503 means that the request was not executed. 504 "
                    "means that the outcome is unknown: retry with the same transaction id to get the stored "
                    f"response. An unsupported method gets 405 with an Allow header ({METHOD_NOT_ALLOWED.type})."
                ),
            },
            "paths": _with_integer_formats(paths),
            "components": {
                "schemas": _with_integer_formats(_schemas()),
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": _LOGIN_HELP}},
            },
            "security": [{}, {"token": []}],
        },
        indent=2,
    ).encode()


def template(path: str) -> str:
    """Convert an operation's path to an OpenAPI path template: ``{txn_id:path}`` becomes ``{txn_id}``."""
    return _CONVERTOR.sub("}", path)


def _schemas() -> dict[str, Any]:
    """Return the schemas of all bodies, by name."""
    requests = _definitions({operation.request for operation in OPERATIONS if operation.request})
    response_models = {model for operation in OPERATIONS for model in operation.responses}
    responses = _definitions({bodies.ProblemDetails, *response_models})
    for schema in requests.values():
        for field in schema["properties"].values():
            _move_default_to_description(field)
    for schema in responses.values():
        schema.pop("additionalProperties", None)  # or a generated client would reject the fields of later releases
    return dict(sorted((responses | requests).items()))


def _definitions(models: set[type[BaseModel]]) -> dict[str, Any]:
    ordered = sorted(models, key=lambda model: model.__name__)
    _, schemas = models_json_schema(
        [(model, "serialization") for model in ordered], ref_template=_REF, schema_generator=_SchemaGenerator
    )
    return dict(schemas["$defs"])


class _SchemaGenerator(GenerateJsonSchema):
    """Declares no ``default`` for the fields that a response may lack."""

    def model_field_schema(self, schema: ModelField) -> dict[str, Any]:
        field = super().model_field_schema(schema)
        if schema.get("serialization_exclude_if") or field.get("default") is None:
            _move_default_to_description(field)
        return field


def _move_default_to_description(field: dict[str, Any]) -> None:
    """Keep a field optional in generated clients. For openapi-typescript, one with a ``default`` is always present."""
    default = field.pop("default", None)
    if default not in (None, "", []):
        field["description"] = f"{field.get('description', '')} Default: `{json.dumps(default)}`.".lstrip()


def _with_integer_formats(part: Any) -> Any:
    """Declare all integers in a part of the document as 64 bits wide. Generators assume 32."""
    if isinstance(part, list):
        return [_with_integer_formats(item) for item in part]
    if not isinstance(part, dict):
        return part
    if part.get("type") == "integer":
        return part | {"format": "int64"}
    return {key: _with_integer_formats(value) for key, value in part.items()}


def _describe(operation: Operation) -> dict[str, Any]:
    """Return the OpenAPI operation object for an operation."""
    described: dict[str, Any] = {
        "operationId": operation.endpoint,
        "summary": operation.summary,
        "parameters": list(operation.parameters),
        "responses": _responses(operation),
    }
    if operation.has_etag:
        described["parameters"].append(_IF_NONE_MATCH)
    if operation.description:
        described["description"] = operation.description
    if operation.is_public or operation.is_webhook:
        described["security"] = []
    if operation.request is not None:
        described["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": _ref(operation.request)}},
        }
    elif operation.body_kind != "none":
        described["requestBody"] = {
            "description": "The bytes themselves, not a form. They are stored unchanged, whatever the `Content-Type`.",
            "required": True,
            "content": {header_formats.BINARY_MEDIA_TYPE: {"schema": _BINARY}},
        }
    return described


def _success_schema(operation: Operation) -> dict[str, Any]:
    """Return the JSON schema of an operation's successful response."""
    # Put the model with the most fields first. A generated client takes the first that fits, and would otherwise parse
    # a page as a plain list and lose its cursor.
    models = sorted(operation.responses, key=lambda model: -len(model.model_fields))
    if len(models) > 1:
        return {"anyOf": [_ref(model) for model in models]}
    if models:
        return _ref(models[0])
    if operation.media_type == "application/json":
        return {"type": "object"}
    if operation.media_type.startswith("text/"):
        return {"type": "string"}
    return _BINARY


def _responses(operation: Operation) -> dict[str, Any]:
    """Return the OpenAPI response objects of an operation, by status code."""
    etag = ["ETag"] if operation.has_etag else []
    success: dict[str, Any] = {"description": "Success."}
    if operation.status >= 200:
        success["content"] = {operation.media_type: {"schema": _success_schema(operation)}}
    success["headers"] = _headers("Cache-Control", *etag)
    success["links"] = _links(operation)

    responses = {str(operation.status): success}
    if operation.has_ranges:
        responses["206"] = success | {"description": "The requested range.", "headers": _headers("Content-Range")}
    if operation.method == "GET":
        responses["304"] = {"description": "Not modified.", "headers": _headers(*etag)}

    by_status: dict[int, list[Kind]] = {}
    for kind in operation.problems:
        by_status.setdefault(kind.status, []).append(kind)
    for status, kinds in sorted(by_status.items()):
        responses[str(status)] = {
            "description": "; ".join(f"{kind.title} ({kind.type})" for kind in kinds),
            "content": {header_formats.PROBLEM_MEDIA_TYPE: {"schema": _ref(bodies.ProblemDetails)}},
            "headers": _headers(*HEADERS.get(status, ())),
        }
    return responses


def _headers(*names: str) -> dict[str, Any]:
    return {name: {"required": True, "schema": {"type": "string"}} for name in names}


def _links(operation: Operation) -> dict[str, Any]:
    """Return OpenAPI links to the operations whose path takes an id from this operation's response."""
    if not operation.responses:
        return {}
    common_fields = set.intersection(*(set(model.model_fields) for model in operation.responses))
    returned_ids = {field.removesuffix("_id") for field in common_fields if field.endswith("_id")}

    links = {}
    for other in OPERATIONS:
        path_ids = {parameter["name"] for parameter in other.parameters if parameter["in"] == "path"}
        known = path_ids & returned_ids
        if known:
            parameters = {name: f"$response.body#/{name}_id" for name in sorted(known)}
            links[other.endpoint] = {"operationId": other.endpoint, "parameters": parameters}
    return links


def _ref(model: type[BaseModel]) -> dict[str, str]:
    return {"$ref": _REF.format(model=model.__name__)}
