"""An operation of the API is declared once: by a function, its signature, and a decorator.

Theory of operation
-------------------
::

    @operation("PUT", "/v1/chats/{chat}/messages/{txn_id:path}", status=201, problems=(problems.NOT_A_MEMBER,))
    async def send(self, actor: Caller, chat: ChatId, txn_id: PathTxnId, body: bodies.NewMessage) -> bodies.Sent:
        \"""Send a message.\"""

Each argument is the body, a model, or a ``Part`` of the request (``impl.api.parameters``), which knows how it is read,
how it is described and what can be wrong with it. The return type is the model of the answer, or several; a function
that encodes its answer itself returns ``Annotated[bytes, Model]``. Both the router (``impl.api.app``) and the API's
description (``impl.api.openapi``) are built from this, so every operation that is served is also described.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, get_args, get_type_hints

from pydantic import BaseModel

from impl.api.cross_site import SAFE_METHODS
from impl.http import problems as kinds
from impl.http.limits import BODY_MAX_BYTES
from impl.http.problems import NO_STORE, Kind

if TYPE_CHECKING:
    from starlette.requests import Request

Endpoint = TypeVar("Endpoint", bound=Callable[..., Any])

ALWAYS = (
    kinds.MALFORMED_REQUEST,
    kinds.UNKNOWN_PARAMETER,
    kinds.HEADERS_TOO_LARGE,
    kinds.INTERNAL,
    kinds.NOT_DONE,  # no connection is free
)
OF_A_BODY = (kinds.MALFORMED_JSON, kinds.BODY_TIMEOUT, kinds.BODY_TOO_LARGE, kinds.INVALID_REQUEST)
OF_A_WRITE = (kinds.OUTCOME_UNKNOWN, kinds.FOREIGN_PAGE)


class Part(NamedTuple):
    """A part of a request that an operation takes, besides the body."""

    read: Callable[[Request], Any]  # raises ``Problem``
    parameters: tuple[dict[str, Any], ...]  # as OpenAPI describes them
    problems: tuple[Kind, ...]


class Operation(NamedTuple):
    """One operation."""

    method: str
    path: str  # as the router writes it: a parameter may carry a convertor, {txn_id:path}
    endpoint: str  # the name of the function
    summary: str
    parts: Mapping[str, Part]  # by the name of the function's argument
    request: type[BaseModel] | None  # the model of the body
    status: int  # of success
    responses: tuple[type[BaseModel], ...]  # the body of success is one of them
    media_type: str  # of success; anything else than JSON has no model
    problems: tuple[Kind, ...]  # all problems that it can answer
    body_max_bytes: int
    is_public: bool  # the caller need not be identified
    of_operators: bool  # only an administrator may call it, once there is one
    has_etag: bool  # on success: see ``impl.http.etags``
    cache_control: str  # on success

    @property
    def parameters(self) -> list[dict[str, Any]]:
        """The parameters as OpenAPI describes them: those in the path first, then headers, then the query."""
        found = [parameter for part in self.parts.values() for parameter in part.parameters]
        return sorted(found, key=lambda parameter: ("path", "header", "query").index(parameter["in"]))

    @property
    def query_names(self) -> tuple[str, ...]:
        """All parameters that the query may have."""
        return tuple(parameter["name"] for parameter in self.parameters if parameter["in"] == "query")


def operation(
    method: str,
    path: str,
    *,
    status: int = 200,
    problems: tuple[Kind, ...] = (),
    media_type: str = "application/json",
    body_max_bytes: int = BODY_MAX_BYTES,
    is_public: bool = False,
    of_operators: bool = False,
    cache_control: str = NO_STORE,
) -> Callable[[Endpoint], Endpoint]:
    """Make a method of a class an operation of the API. ``problems``: only those that do not follow from the rest."""

    def declare(endpoint: Endpoint) -> Endpoint:
        hints = get_type_hints(endpoint, include_extras=True)
        answer = hints.pop("return")
        request = hints.pop("body", None)
        parts = {name: next(part for part in get_args(hint) if isinstance(part, Part)) for name, hint in hints.items()}
        responses = tuple(model for model in get_args(answer) or (answer,) if issubclass(model, BaseModel))
        possible = {*ALWAYS, *problems, *(kind for part in parts.values() for kind in part.problems)}
        possible |= set() if method in SAFE_METHODS else set(OF_A_WRITE)
        possible |= set() if is_public else {kinds.UNAUTHENTICATED, kinds.OUT_OF_SCOPE, kinds.REACHABLE}
        possible |= {kinds.NOT_AN_ADMINISTRATOR} if of_operators else set()
        possible |= {kinds.UNEXPECTED_BODY} if request is None else set(OF_A_BODY)
        endpoint.operation = Operation(  # type: ignore[attr-defined]
            method,
            path,
            endpoint.__name__,
            (endpoint.__doc__ or "").partition("\n")[0],
            parts,
            request,
            status,
            responses,
            media_type,
            tuple(kind for kind in kinds.KINDS if kind in possible),
            body_max_bytes,
            is_public,
            of_operators,
            method == "GET" and (answer is bytes or bool(responses)),
            cache_control,
        )
        return endpoint

    return declare


def operations_of(*rooms: type) -> tuple[Operation, ...]:
    """The operations that these classes declare, in their order."""
    return tuple(value.operation for room in rooms for value in vars(room).values() if hasattr(value, "operation"))
