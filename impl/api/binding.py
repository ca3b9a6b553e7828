"""Prepares the call of an endpoint as far as the query string decides it. Many requests share the result."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import unquote_plus

from impl.api.request import Request
from impl.api.routing import Operation
from impl.http import problems
from impl.http.limits import PAGE_MAX_ITEMS
from impl.http.problems import Problem


class Binding:
    """An operation with its query parameters parsed and validated."""

    __slots__ = ("query", "arguments", "readers", "cost", "is_local")

    def __init__(self, operation: Operation, query_string: str) -> None:
        """Raises ``Problem`` (400) for an unknown or repeated parameter."""
        self.query = parse_query(query_string, operation.query_names)
        self.arguments: list[Any] = [None] * len(operation.arguments)
        """Those of the endpoint, without the body. Copy the list, and fill its gaps with ``readers``."""
        self.readers: list[tuple[int, Callable[[Request], Any]]] = []
        self.cost = operation.cost
        self.is_local = operation.is_public or self.query.get("consistency", "linearizable") != "linearizable"
        """Whether the node may answer a read without waiting for other nodes."""

        for index, (name, parameter) in enumerate(operation.arguments.items()):
            if not parameter.is_in_query:
                self.readers.append((index, parameter.read))
                continue
            try:
                self.arguments[index] = parameter.read(self.query)
            except Problem:  # raised again in its turn, because an earlier argument may be invalid too
                self.readers.append((index, partial(_read_query, parameter.read)))
                continue

            if operation.is_weighed_by_limit and name == "page":
                weight = 1 + self.cost.weight * self.arguments[index].limit // PAGE_MAX_ITEMS
                self.cost = self.cost._replace(weight=weight)


def _read_query(read: Callable[[Any], Any], request: Request) -> Any:
    return read(request.query)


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
