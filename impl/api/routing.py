"""Declares API operations with a decorator and a method signature::

    @Operation("PUT", "/v1/chats/{chat}/messages/{txn_id:path}", status=201, problems=(problems.NOT_A_MEMBER,))
    async def send(self, actor: Caller, chat: ChatId, txn_id: PathTxnId, body: schemas.NewMessage) -> schemas.Sent:

Each argument is a ``Parameter`` (``telegraft.impl.api.parameters``), except that the last may be ``body``, a model. The
return type is the response model or a union of them; a method that encodes its own response returns
``Annotated[bytes, Model]``. The first line of the docstring is the summary, and the rest the description. The
dispatcher and the OpenAPI document both follow these declarations, so every route is documented. Every route also has a
cost (``telegraft.impl.api.costs``), which the dispatcher enforces.

A ``body`` that is not JSON has the type ``BodyStream``, which the method reads piece by piece. With the type
``bytes | BodyStream``, it gets a stream only if the request announces more than ``body_max_bytes``. A method
that parses its own JSON takes ``Annotated[bytes, Model]``.
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass, field
from inspect import cleandoc
from typing import Annotated, Any, Literal, NamedTuple, get_args, get_origin, get_type_hints

from pydantic import BaseModel

from telegraft.impl.api import costs
from telegraft.impl.api.common_headers import caching_headers
from telegraft.impl.api.cross_site import SAFE_METHODS
from telegraft.impl.api.request_body import BodyStream
from telegraft.impl.chat.commands import MayBackUp, MayOperate
from telegraft.impl.http import problems as kinds
from telegraft.impl.http.header_formats import USER_HEADER
from telegraft.impl.http.limits import BODY_MAX_BYTES, BODY_TIMEOUT_S
from telegraft.impl.http.problems import NO_STORE, Kind
from telegraft.impl.http.responses import header_lines

BodyKind = Literal["none", "json", "raw", "stream"]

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
BODY_PROBLEMS: dict[BodyKind, tuple[Kind, ...]] = {
    "none": (kinds.UNEXPECTED_BODY,),
    "json": (kinds.MALFORMED_JSON, kinds.BODY_TIMEOUT, kinds.BODY_TOO_LARGE, kinds.INVALID_REQUEST),
    "raw": (kinds.BODY_TIMEOUT, kinds.BODY_TOO_LARGE),
    "stream": (kinds.BODY_TIMEOUT, kinds.LENGTH_REQUIRED),
}
WRITE_PROBLEMS = (kinds.OUTCOME_UNKNOWN, kinds.FOREIGN_PAGE)

_BODY_KINDS: dict[object, BodyKind] = {None: "none", bytes | BodyStream: "raw", BodyStream: "stream"}
_USUAL_COST = costs.Cost(False, -1)


class Parameter(NamedTuple):
    """A request parameter: its parser, its OpenAPI description and the problems it can cause."""

    read: Callable[[Any], Any]  # raises ``Problem``
    parameters: tuple[dict[str, Any], ...]  # OpenAPI parameter objects
    problems: tuple[Kind, ...]
    source: Literal["request", "path", "query"] = "request"
    """What ``read`` takes: the ``Request``, or the texts of the path or the query by name. In the latter cases,
    requests share the result, which must be immutable."""


@dataclass(eq=False, repr=False, slots=True)
class Operation:
    """A decorator that declares a method as an API operation. The instance then holds the operation's metadata."""

    method: str
    path: str  # a parameter is a whole segment; one like {txn_id:path} takes all the rest
    _: KW_ONLY
    status: int = 200  # on success
    problems: tuple[Kind, ...] = ()  # decorating adds those that the declaration implies
    media_type: str = "application/json"  # on success; only JSON has a model
    body_max_bytes: int = BODY_MAX_BYTES
    body_timeout_s: float = BODY_TIMEOUT_S  # for a stream, of each read
    too_large_advice: str = ""  # what to do about a body over the limit
    is_webhook: bool = False  # the token is in the path
    is_public: bool = False  # needs no authentication
    admin_only: bool = False  # requires an administrator, once one exists
    permission: type[MayOperate | MayBackUp] = MayOperate  # the query that checks ``admin_only``
    cache_control: str = NO_STORE  # on success
    cost: costs.Cost = _USUAL_COST  # by default that of a write, a list or another read
    max_wait_s: float = 0.0  # for its quota, if not the default
    is_batch: bool = False  # its cost is estimated from the messages in its body
    is_weighed_by_limit: bool = False  # its weight is that of a full ``page``, and a smaller page weighs less

    # These follow from the declaration.
    endpoint: str = field(init=False)
    function: Callable[..., Any] = field(init=False)
    group: Callable[..., Any] = field(init=False)  # the class that has ``function``
    summary: str = field(init=False)
    description: str = field(init=False)
    body_kind: BodyKind = field(init=False)
    takes_bytes: bool = field(init=False)  # the method gets the body unparsed
    request: type[BaseModel] | None = field(init=False)  # the model of a JSON body
    responses: tuple[type[BaseModel], ...] = field(init=False)
    arguments: dict[str, Parameter] = field(init=False)
    parameters: list[dict[str, Any]] = field(init=False)  # OpenAPI objects, ordered by location: path, header, query
    query_names: tuple[str, ...] = field(init=False)
    segments: list[str] = field(init=False)  # of the path
    positions: dict[str, int] = field(init=False)  # of the path's parameters among the segments, except an open end
    has_open_end: bool = field(init=False)  # the path's last parameter may contain slashes
    has_etag: bool = field(init=False)  # see ``telegraft.impl.http.etags``
    has_ranges: bool = field(init=False)  # see ``telegraft.impl.http.downloads``
    is_socket: bool = field(init=False)
    has_special_access: bool = field(init=False)  # ``Authorization`` alone does not decide who may call it
    takes_user: bool = field(init=False)
    caching_lines: bytes = field(init=False)
    header_lines: bytes = field(init=False)  # of a successful response

    def __repr__(self) -> str:
        return f"Operation({self.method!r}, {self.path!r})"

    def __call__[Endpoint: Callable[..., Any]](self, endpoint: Endpoint) -> Endpoint:
        """Complete the declaration from the method's signature and docstring, and attach it to the method."""
        hints = get_type_hints(endpoint, include_extras=True)
        result = hints.pop("return")
        self.endpoint = endpoint.__name__
        self.function = endpoint
        self.summary, _, self.description = cleandoc(endpoint.__doc__ or "").partition("\n\n")
        assert "body" not in list(hints)[:-1], "the body must be the last argument"
        body = hints.pop("body", None)
        self.takes_bytes = bytes in (body, *get_args(body))
        if get_origin(body) is Annotated:
            _, body = get_args(body)
        self.body_kind = _BODY_KINDS.get(body, "json")
        self.request = body if self.body_kind == "json" else None

        self.arguments = {
            name: next(argument for argument in get_args(hint) if isinstance(argument, Parameter))
            for name, hint in hints.items()
        }
        self.responses = tuple(model for model in get_args(result) or (result,) if issubclass(model, BaseModel))
        self.has_etag = self.method == "GET" and (result is bytes or bool(self.responses))
        self._prepare_requests()
        self._prepare_responses()

        if self.cost is _USUAL_COST:
            self.cost = self._usual_cost()
        self.problems = self._possible_problems()
        endpoint.operation = self  # type: ignore[attr-defined]
        return endpoint

    def _prepare_requests(self) -> None:
        parameters = [parameter for argument in self.arguments.values() for parameter in argument.parameters]
        self.parameters = sorted(parameters, key=lambda parameter: ("path", "header", "query").index(parameter["in"]))
        self.query_names = tuple(parameter["name"] for parameter in self.parameters if parameter["in"] == "query")
        self.takes_user = any(parameter["name"] == USER_HEADER for parameter in parameters)
        self.has_ranges = any(parameter["name"] == "Range" for parameter in parameters)
        self.is_socket = self.status == 101
        self.has_special_access = self.is_webhook or self.is_socket or self.admin_only

        self.has_open_end = self.path.endswith(":path}")
        self.segments = self.path.split("/")
        closed = self.segments[:-1] if self.has_open_end else self.segments
        self.positions = {name[1:-1]: index for index, name in enumerate(closed) if name.startswith("{")}

    def _prepare_responses(self) -> None:
        content_type = self.media_type
        if content_type.startswith("text/"):
            content_type += "; charset=utf-8"
        self.caching_lines = header_lines(caching_headers(self.cache_control))
        self.header_lines = b"content-type: %b\r\n%b" % (content_type.encode("ascii"), self.caching_lines)

    def _usual_cost(self) -> costs.Cost:
        if self.method not in SAFE_METHODS:
            return costs.WRITE
        if "limit" in self.query_names:
            return costs.LIST
        return costs.READ

    def _possible_problems(self) -> tuple[Kind, ...]:
        """Return the declared problems and those that the rest of the declaration implies."""
        possible = {*ALWAYS, *self.problems, *BODY_PROBLEMS[self.body_kind]}
        for argument in self.arguments.values():
            possible.update(argument.problems)

        if self.method not in SAFE_METHODS:
            possible.update(WRITE_PROBLEMS)
        if not self.is_public:
            possible.update((kinds.UNAUTHENTICATED, kinds.OUT_OF_SCOPE, kinds.REACHABLE))
        if self.admin_only:
            possible.add(kinds.NOT_AN_ADMINISTRATOR)
        if self.cost.units:
            possible.add(kinds.TOO_MANY_WRITES if self.cost.is_write else kinds.TOO_MANY_REQUESTS)
        return tuple(kind for kind in kinds.KINDS if kind in possible)


def operations_of(*groups: type) -> tuple[Operation, ...]:
    """Return the operations that the classes declare, in order."""
    return tuple(value.operation for group in groups for value in vars(group).values() if hasattr(value, "operation"))
