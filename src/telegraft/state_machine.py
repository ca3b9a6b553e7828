"""Replicate your own deterministic state machine with Telegraft. See ``telegraft manual embedding/plugins``.

    def apply(state: State, command):
        state["count"] = state.get("count", 0) + command["add"]
        return state["count"]

    def query(state: State, question):
        return state.get("count", 0)

    run(apply, query)

Commands are atomic: one that raises has no effect. This module needs only the standard library.
"""

import json
import os
import signal
import sys
import traceback
from collections.abc import Callable, Iterator
from typing import Any

__all__ = ["Refused", "State", "run"]

COMMAND_TIMEOUT_S = 60
"""Seconds after which a running command terminates this process, in case the node was killed and cannot do so."""


class Refused(Exception):
    """Raise this to reject a command or query. The client receives the message."""


class State:
    """The replicated rows: a dictionary-like mapping from strings to JSON values."""

    def __init__(self, node: _Node, asked: dict[str, Any]) -> None:
        self._node = node
        self.index: int = asked["index"]
        """The command's unique log index; for a query, the index of the last entry that it sees."""
        self.time_ms: int = asked["time_ms"]
        """Unix time in milliseconds. The same on all nodes, and never decreases."""
        self.user: str | None = asked["user"]
        """The id of the calling user, or None if the request names none."""

    def get(self, key: str, default: Any = None) -> Any:
        """Return the value of the row with this key, or ``default`` if there is none."""
        return self._node.call({"get": key}).get("value", default)

    def __getitem__(self, key: str) -> Any:
        found = self._node.call({"get": key})
        if "value" not in found:
            raise KeyError(key)
        return found["value"]

    def __contains__(self, key: str) -> bool:
        return "value" in self._node.call({"get": key})

    def __setitem__(self, key: str, value: Any) -> None:
        self._node.send({"put": key, "value": value})

    def __delitem__(self, key: str) -> None:
        """Delete a row, if it is there."""
        self._node.send({"delete": key})

    def items(self, prefix: str = "", after: str | None = None) -> Iterator[tuple[str, Any]]:
        """Yield the rows whose keys start with ``prefix`` and follow ``after``, in key order."""
        while rows := self._node.call({"scan": prefix, "after": after})["rows"]:
            yield from map(tuple, rows)
            after = rows[-1][0]


Handler = Callable[[State, Any], Any]


def run(apply: Handler, query: Handler) -> None:
    """Process commands and queries from the Telegraft node that started this program, until that node exits.

    ``apply`` is called for each command and may change the state; ``query`` is called for each query. Their return
    values must be JSON-serializable and are sent to the client. Anything printed goes to the node's log.
    """
    node = _Node()
    node.send({"ready": 1})
    while True:
        line = node.receive()
        signal.alarm(COMMAND_TIMEOUT_S)
        try:
            request = json.loads(line)
            handler, argument = (apply, request["apply"]) if "apply" in request else (query, request["query"])
            node.send({"reply": handler(State(node, request), argument)})
        except Refused as error:
            node.send({"error": str(error).encode("utf-8", "replace").decode()})
        except MemoryError:
            raise  # not deterministic: other nodes may have more memory
        except Exception as error:
            traceback.print_exc()
            node.send({"error": type(error).__name__})  # the message may contain memory addresses
        signal.alarm(0)


class _Node:
    """The connection to the node over standard input and output."""

    def __init__(self) -> None:
        self._input = sys.stdin.buffer
        self._output = os.fdopen(os.dup(1), "wb")
        os.dup2(2, 1)

    def send(self, line: dict[str, Any]) -> None:
        self._output.write(json.dumps(line, ensure_ascii=False, allow_nan=False).encode() + b"\n")

    def receive(self) -> bytes:
        """Read the next line from the node, or exit if the node has gone."""
        self._output.flush()
        return self._input.readline() or sys.exit()

    def call(self, line: dict[str, Any]) -> dict[str, Any]:
        self.send(line)
        answer: dict[str, Any] = json.loads(self.receive())
        return answer
