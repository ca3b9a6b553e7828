"""The API's description as an OpenAPI 3.1 document, made from the functions that declare an operation.

Theory of operation
-------------------
OpenAPI 3.1 uses plain JSON Schema, which the models generate. The document lists every status that an operation can
answer, with its problem types, because a client that meets an undocumented status does not know whether it may send the
request again. The document depends on nothing but code and is made once.
"""

from __future__ import annotations

import functools
import json
import re
from typing import Any

from pydantic import BaseModel
from pydantic.json_schema import models_json_schema

from impl.api import schemas as bodies
from impl.api.endpoints.accounts import AccountEndpoints
from impl.api.endpoints.chats import Endpoints
from impl.api.endpoints.cluster import ClusterEndpoints
from impl.api.endpoints.node import NodeEndpoints
from impl.api.endpoints.plugin import CustomEndpoints
from impl.api.endpoints.subscriptions import FeedEndpoints
from impl.api.endpoints.user_views import PersonalEndpoints
from impl.api.routing import Operation, operation, operations_of
from impl.http import wire
from impl.http.problems import HEADERS, METHOD_NOT_ALLOWED, Kind

PATH = "/v1/openapi.json"


class Description:
    """The operations that return the API's description."""

    @operation("GET", PATH, is_public=True, cache_control="no-cache")
    async def openapi(self) -> bytes:
        """This document."""
        return document()

    @operation("GET", "/openapi.json", is_public=True, cache_control="no-cache")
    async def openapi_at_the_root(self) -> bytes:
        """The same document, where tools look for it."""
        return document()


OPERATIONS = operations_of(
    AccountEndpoints,
    Endpoints,
    PersonalEndpoints,
    FeedEndpoints,
    CustomEndpoints,
    ClusterEndpoints,
    NodeEndpoints,
    Description,
)

_LOG_IN = (
    "`POST /v1/sessions` with name and password answers a token; `POST /v1/users` makes a user. Send the token in the "
    "header `Authorization: Bearer <token>`. `GET /v1/status` says in `needs_sessions` whether one has to log in."
)
_IF_NONE_MATCH = {
    "in": "header",
    "name": "If-None-Match",
    "required": False,
    "schema": {"type": "string", "description": "The `ETag` of an answer that the client has: 304 if it is the same."},
}
_CONVERTOR = re.compile(r":\w+\}")
_REF = "#/components/schemas/{model}"


@functools.cache
def document() -> bytes:
    """The document, as JSON."""
    models = {m for o in OPERATIONS for m in (*o.responses, *([o.request] if o.request else []))}
    ordered = sorted(models | {bodies.ProblemDetails}, key=lambda model: model.__name__)
    _, schemas = models_json_schema([(model, "serialization") for model in ordered], ref_template=_REF)
    paths: dict[str, dict[str, Any]] = {}
    for one in OPERATIONS:
        paths.setdefault(template(one.path), {})[one.method.lower()] = _described(one)
    return json.dumps(
        {
            "openapi": "3.1.0",
            "info": {
                "title": "Telegraft",
                "version": "1",
                "description": (
                    f"A replicated chat service. {_LOG_IN} 503 means certainly not done, 504 means that the outcome is "
                    "unknown: send the request again with the same transaction id, and the first answer comes back. "
                    f"A method that a path does not know is answered 405 with Allow ({METHOD_NOT_ALLOWED.type})."
                ),
            },
            "paths": paths,
            "components": {
                "schemas": schemas["$defs"],
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": _LOG_IN}},
            },
            "security": [{}, {"token": []}],
        },
        indent=2,
    ).encode()


def template(path: str) -> str:
    """A router's path as OpenAPI writes it: without convertors."""
    return _CONVERTOR.sub("}", path)


def _described(operation: Operation) -> dict[str, Any]:
    described: dict[str, Any] = {
        "operationId": operation.endpoint,
        "summary": operation.summary,
        "parameters": [*operation.parameters, *([_IF_NONE_MATCH] if operation.has_etag else [])],
        "responses": _responses(operation),
    }
    if operation.is_public:
        described["security"] = []
    if operation.request is not None:
        described["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": _ref(operation.request)}},
        }
    return described


def _responses(operation: Operation) -> dict[str, Any]:
    refs = [_ref(model) for model in operation.responses]
    schema: dict[str, Any] = refs[0] if len(refs) == 1 else {"anyOf": refs}
    if not refs:
        schema = {"type": "object" if operation.media_type == "application/json" else "string"}
    content = {"content": {operation.media_type: {"schema": schema}}} if operation.status >= 200 else {}
    responses: dict[str, Any] = {
        str(operation.status): {
            "description": "Done.",
            **content,
            "headers": _headers("Cache-Control", *(["ETag"] if operation.has_etag else [])),
            "links": _links(operation),
        }
    }
    if operation.has_etag:
        responses["304"] = {"description": "The client has the answer already.", "headers": _headers("ETag")}
    by_status: dict[int, list[Kind]] = {}
    for kind in operation.problems:
        by_status.setdefault(kind.status, []).append(kind)
    for status, kinds in sorted(by_status.items()):
        responses[str(status)] = {
            "description": "; ".join(f"{kind.title} ({kind.type})" for kind in kinds),
            "content": {wire.PROBLEM_MEDIA_TYPE: {"schema": _ref(bodies.ProblemDetails)}},
            "headers": _headers(*HEADERS.get(status, ())),
        }
    return responses


def _headers(*names: str) -> dict[str, Any]:
    return {name: {"required": True, "schema": {"type": "string"}} for name in names}


def _links(operation: Operation) -> dict[str, Any]:
    """Links to the operations on objects that the answer names: its ``chat_id`` is the parameter ``chat`` of other
    paths."""
    models = operation.responses
    named = {
        field.removesuffix("_id")
        for field in (models[0].model_fields if models else ())
        if field.endswith("_id") and all(field in model.model_fields for model in models)
    }
    links = {}
    for other in OPERATIONS:
        known = {one["name"] for one in other.parameters if one["in"] == "path"} & named
        if known:
            parameters = {name: f"$response.body#/{name}_id" for name in sorted(known)}
            links[other.endpoint] = {"operationId": other.endpoint, "parameters": parameters}
    return links


def _ref(model: type[BaseModel]) -> dict[str, str]:
    return {"$ref": _REF.format(model=model.__name__)}
