"""Finds the operations that a path names, with one dictionary lookup per segment.

The paths form a tree. The branch of a literal segment also holds the paths that have a parameter in its place, so a
search never backtracks. If several paths match, the one that was declared first wins.
"""

from collections.abc import Sequence

from telegraft.impl.api.routing import Operation

MAX_SEGMENTS = 16
"""More than any operation has. Further slashes make no difference to a route."""


class Resource:
    """A node of the tree: the operations of one path, and the paths that continue it."""

    __slots__ = ("operations", "allowed_methods", "by_literal", "otherwise")

    def __init__(self, candidates: Sequence[Operation], depth: int = 0) -> None:
        """Build the tree of the operations whose paths match the first ``depth`` segments."""
        matching = [operation for operation in candidates if len(operation.segments) <= depth]
        self.operations = {operation.method: operation for operation in reversed(matching)}
        if "GET" in self.operations:
            self.operations["HEAD"] = self.operations["GET"]
        self.allowed_methods = sorted(
            method for method, operation in self.operations.items() if operation.path == matching[0].path
        )

        self.by_literal: dict[str, Resource] = {}
        self.otherwise: Resource = self
        if all(operation.has_open_end and operation in matching for operation in candidates):
            return  # further segments change nothing

        def branch(segment: str) -> Resource:
            return Resource([operation for operation in candidates if _matches(operation, depth, segment)], depth + 1)

        following = [operation.segments[depth] for operation in candidates if operation not in matching]
        for segment in dict.fromkeys(["", *following]):
            if not segment.startswith("{"):
                self.by_literal[segment] = branch(segment)
        self.otherwise = branch("{any}")

    def find(self, path: str) -> Resource:
        """Return the node of a decoded path. It has no operations if the path is unknown."""
        resource = self
        for segment in path.split("/", MAX_SEGMENTS):
            resource = resource.by_literal.get(segment, resource.otherwise)
        return resource


def _matches(operation: Operation, depth: int, segment: str) -> bool:
    """Return whether an operation's path allows this segment at this depth."""
    if operation.has_open_end and depth >= len(operation.segments) - 1:
        return True
    if depth >= len(operation.segments):
        return False
    expected = operation.segments[depth]
    return segment != "" if expected.startswith("{") else segment == expected
