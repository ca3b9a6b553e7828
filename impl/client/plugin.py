"""The requests to the custom state machine, and their answers."""

from __future__ import annotations

import json
from typing import Any

from impl.client.requests import Request, checked
from impl.http import wire
from impl.node.service import Consistency


def command(actor: int | None, asked: Any, txn_id: str) -> Request:
    """Raises ``TypeError`` or ``ValueError`` for a value that JSON does not have."""
    headers = {"Content-Type": "application/json", wire.TXN_HEADER: checked(txn_id)}
    return Request("POST", "/v1/state-machine/commands", _body(command=asked), headers, actor, True, _reply)


def query(actor: int | None, asked: Any, consistency: Consistency) -> Request:
    path = f"/v1/state-machine/queries?consistency={consistency}"
    return Request("POST", path, _body(query=asked), {"Content-Type": "application/json"}, actor, False, _reply)


def _body(**asked: Any) -> bytes:
    return json.dumps(asked, allow_nan=False).encode("ascii")


def _reply(body: bytes) -> Any:
    answer = json.loads(body)
    if not isinstance(answer, dict) or "reply" not in answer:
        raise ValueError("the answer has no reply")
    return answer["reply"]
