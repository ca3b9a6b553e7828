"""Prepares the call of an endpoint as far as the request's target decides it. Many requests share the result."""

from collections import OrderedDict
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final
from urllib.parse import unquote_plus

import msgspec

from telegraft.impl.api.request import Request
from telegraft.impl.api.router import Resource
from telegraft.impl.api.routing import Operation
from telegraft.impl.http import problems
from telegraft.impl.http.limits import PAGE_MAX_ITEMS
from telegraft.impl.http.problems import Problem

CACHE_SIZE: Final = 4096

CACHED_TARGET_MAX_CHARACTERS: Final = 400
"""The longest path and query whose binding is cached, which limits the cache to about 15 MiB."""


class Binding:
    """An operation with the parameters in its path and its query parsed and validated."""

    __slots__ = ("operation", "path", "tail_start", "query", "query_error", "arguments", "readers", "cost", "is_local")

    def __init__(self, operation: Operation, path: str, query_string: str) -> None:
        """Errors are not raised here, because those of the caller's credentials come first."""
        self.operation = operation
        segments = path.split("/", len(operation.segments) - 1)
        self.path = {name: segments[index] for name, index in operation.positions.items()}
        self.tail_start = len(path) - len(segments[-1])

        self.query: Mapping[str, str] = {}
        self.query_error = ""
        try:
            self.query = parse_query(query_string, operation.query_names)
        except Problem as problem:
            self.query_error = problem.detail

        self.arguments: list[Any] = [None] * len(operation.arguments)
        """Those of the endpoint, without the body. Copy the list, and fill its gaps with ``readers``."""
        self.readers: list[tuple[int, Callable[[Request], Any]]] = []
        self.cost = operation.cost
        self.is_local = operation.is_public or self.query.get("consistency", "linearizable") != "linearizable"
        """Whether the node may answer a read without waiting for other nodes."""
        self._read_arguments()

    def _read_arguments(self) -> None:
        for index, (name, parameter) in enumerate(self.operation.arguments.items()):
            if parameter.source == "request":
                self.readers.append((index, parameter.read))
                continue

            texts = self.query if parameter.source == "query" else self.path
            try:
                self.arguments[index] = parameter.read(texts)
            except Problem:  # raised again in its turn, because an earlier argument may be invalid too
                self.readers.append((index, partial(_read_again, parameter.read, texts)))
                continue

            if self.operation.is_weighed_by_limit and name == "page":
                weight = 1 + self.cost.weight * self.arguments[index].limit // PAGE_MAX_ITEMS
                self.cost = msgspec.structs.replace(self.cost, weight=weight)


class Bindings:
    """Routes targets, and caches their bindings."""

    def __init__(self, routes: Resource) -> None:
        self._routes = routes
        # By method, parent path, last segment and query. Targets that differ only in an open end, such as a
        # transaction id, share the key whose last segment is None.
        self._cache: OrderedDict[tuple[str, str, str | None, str], Binding] = OrderedDict()

    def find(self, method: str, path: str, query: str) -> Binding | None:
        """Return the binding of a request with this decoded path, or None if it names no operation."""
        parent, _, last = path.rpartition("/")
        binding = self._cache.get((method, parent, None, query)) or self._cache.get((method, parent, last, query))
        if binding is not None and (parent or path.startswith("/")):
            return binding

        operation = self._routes.find(path).operations.get(method)
        if operation is None:
            return None
        binding = Binding(operation, path, query)
        if len(path) + len(query) <= CACHED_TARGET_MAX_CHARACTERS:
            if len(self._cache) >= CACHE_SIZE:
                self._cache.popitem(last=False)  # a ``dict`` is slow to find its oldest item after many removals
            self._cache[method, parent, None if operation.has_open_end else last, query] = binding
        return binding


def _read_again(read: Callable[[Any], Any], texts: Mapping[str, str], _request: Request) -> Any:
    return read(texts)


def parse_query(query_string: str, known: tuple[str, ...]) -> dict[str, str]:
    """Decode a query. Raises ``Problem`` (400) for an unknown or repeated name, so that typos are not ignored."""
    is_encoded = "%" in query_string or "+" in query_string
    query = {}
    for item in filter(None, query_string.split("&")):
        name, _, value = item.partition("=")
        if is_encoded:
            name = unquote_plus(name)
            value = unquote_plus(value)

        if name not in known:
            expected = f"expected one of {', '.join(known)}" if known else "this endpoint takes none"
            raise Problem(problems.UNKNOWN_PARAMETER, f"Unknown parameter {name[:64]!r}; {expected}.")
        if name in query:
            raise Problem(problems.UNKNOWN_PARAMETER, f"The parameter {name!r} appears twice: send it once.")
        query[name] = value
    return query
