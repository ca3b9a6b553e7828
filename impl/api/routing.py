"""Declares API operations with a decorator and a method signature::

    @Operation("PUT", "/v1/chats/{chat}/messages/{txn_id:path}", status=201, problems=(problems.NOT_A_MEMBER,))
    async def send(self, actor: Caller, chat: ChatId, txn_id: PathTxnId, body: schemas.NewMessage) -> schemas.Sent:

Each argument is either ``body``, a model, or a ``Parameter`` (``impl.api.parameters``). The return type is the response
model or a union of them; a method that encodes its own response returns ``Annotated[bytes, Model]``. The first line of
the docstring is the summary, and the rest the description. The router and the OpenAPI document are both built from
these declarations, so every route is documented. Every route also has a cost (``impl.api.costs``), which the router
enforces.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import cached_property
from inspect import cleandoc
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, get_args, get_type_hints

from pydantic import BaseModel

from impl.api import costs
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
    kinds.PRECONDITION_FAILED,
    kinds.TARGET_TOO_LONG,
    kinds.HEADERS_TOO_LARGE,
    kinds.INTERNAL,
    kinds.UNKNOWN_CODING,
    kinds.NOT_DONE,  # the connection limit is reached
)
BODY_PROBLEMS = (kinds.MALFORMED_JSON, kinds.BODY_TIMEOUT, kinds.BODY_TOO_LARGE, kinds.INVALID_REQUEST)
WRITE_PROBLEMS = (kinds.OUTCOME_UNKNOWN, kinds.FOREIGN_PAGE)

_USUAL_COST = costs.Cost(False, -1)


class Parameter(NamedTuple):
    """A request parameter: its parser, its OpenAPI description and the problems it can cause."""

    read: Callable[[Request], Any]  # raises ``Problem``
    parameters: tuple[dict[str, Any], ...]  # OpenAPI parameter objects
    problems: tuple[Kind, ...]


@dataclass(eq=False)
class Operation:
    """A decorator that declares a method as an API operation. The instance then holds the operation's metadata."""

    method: str
    path: str  # Starlette syntax, which allows convertors: {txn_id:path}
    _: KW_ONLY
    status: int = 200  # on success
    problems: tuple[Kind, ...] = ()  # decorating adds those that the declaration implies
    media_type: str = "application/json"  # on success; only JSON has a model
    body_max_bytes: int = BODY_MAX_BYTES
    to_json: Callable[[bytes], bytes] = bytes  # converts a body of another format
    is_webhook: bool = False  # the token is in the path
    is_public: bool = False  # needs no authentication
    admin_only: bool = False  # requires an administrator, once one exists
    is_deprecated: bool = False
    cache_control: str = NO_STORE  # on success
    cost: costs.Cost = _USUAL_COST  # by default that of a write, a list or another read

    def __call__(self, endpoint: Endpoint) -> Endpoint:
        """Complete the declaration from the method's signature and docstring, and attach it to the method."""
        hints = get_type_hints(endpoint, include_extras=True)
        result = hints.pop("return")
        self.endpoint = endpoint.__name__
        self.function: Callable[..., Any] = endpoint
        self.summary, _, self.description = cleandoc(endpoint.__doc__ or "").partition("\n\n")
        self.request: type[BaseModel] | None = hints.pop("body", None)

        self.arguments = {
            name: next(argument for argument in get_args(hint) if isinstance(argument, Parameter))
            for name, hint in hints.items()
        }
        self.responses = tuple(model for model in get_args(result) or (result,) if issubclass(model, BaseModel))
        self.has_etag = self.method == "GET" and (result is bytes or bool(self.responses))  # see ``impl.http.etags``

        if self.cost is _USUAL_COST:
            self.cost = self._usual_cost()
        self.problems = self._possible_problems()
        endpoint.operation = self  # type: ignore[attr-defined]
        return endpoint

    def _usual_cost(self) -> costs.Cost:
        if self.method not in SAFE_METHODS:
            return costs.WRITE
        if "limit" in self.query_names:
            return costs.LIST
        return costs.READ

    def _possible_problems(self) -> tuple[Kind, ...]:
        """Return the declared problems and those that the rest of the declaration implies."""
        possible = {*ALWAYS, *self.problems}
        for argument in self.arguments.values():
            possible.update(argument.problems)

        if self.method not in SAFE_METHODS:
            possible.update(WRITE_PROBLEMS)
        if not self.is_public:
            possible.update((kinds.UNAUTHENTICATED, kinds.OUT_OF_SCOPE, kinds.REACHABLE))
        if self.admin_only:
            possible.add(kinds.NOT_AN_ADMINISTRATOR)
        if self.request is None:
            possible.add(kinds.UNEXPECTED_BODY)
        else:
            possible.update(BODY_PROBLEMS)
        if self.cost.units:
            possible.add(kinds.TOO_MANY_WRITES if self.cost.is_write else kinds.TOO_MANY_REQUESTS)
        return tuple(kind for kind in kinds.KINDS if kind in possible)

    @cached_property
    def parameters(self) -> list[dict[str, Any]]:
        """The OpenAPI parameter objects, ordered by location: path, header, query."""
        parameters = [parameter for argument in self.arguments.values() for parameter in argument.parameters]
        return sorted(parameters, key=lambda parameter: ("path", "header", "query").index(parameter["in"]))

    @cached_property
    def query_names(self) -> tuple[str, ...]:
        """The names of the allowed query parameters."""
        return tuple(parameter["name"] for parameter in self.parameters if parameter["in"] == "query")


def operations_of(*groups: type) -> tuple[Operation, ...]:
    """Return the operations that the classes declare, in order."""
    return tuple(value.operation for group in groups for value in vars(group).values() if hasattr(value, "operation"))
