"""The definition of linearizability, tried in every order: slow, and with nothing clever in it.

One state of the whole service, ``spec.chat.apply`` for every step, no projections and no evidence. An operation of
unknown outcome is tried with every id that occurs anywhere in the history, and with none in particular; it may also
never happen. It shares neither the records' codec nor the exceptions for old releases with the oracle.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import Any

from harness.chat.oracle.tests.plain_records import plain_command, plain_record
from linearizability import Operation
from spec import chat as spec


def is_linearizable(operations: Sequence[Operation]) -> bool:
    """Whether some order explains all replies. For a dozen operations at most."""
    ops = [op for op in operations if op.ret is not None or isinstance(plain_command(*op.input), spec.Write)]
    commands = [plain_command(*op.input) for op in ops]
    is_open = any(op.input[1].get("open_directory") for op in operations)
    must = sum(1 << i for i, op in enumerate(ops) if op.ret is not None)
    before = [sum(1 << j for j, other in enumerate(ops) if other.ret is not None and other.ret < op.call) for op in ops]
    ids = (0, *sorted(_ids(operations)))
    seen: set[tuple[int, spec.State]] = set()
    stack = [(0, spec.initial())]
    while stack:
        done, state = stack.pop()
        if done & must == must:
            return True
        if (done, state) in seen:
            continue
        seen.add((done, state))
        for i, op in enumerate(ops):
            if done >> i & 1 or before[i] & ~done:
                continue
            if is_open and op.ret is not None and _is_closed_registration(op):
                stack.append((done | 1 << i, state))
                continue
            stamps = _stamps(op, ids)
            if op.input[1].get("kind") == "ban":  # the removal of a member takes the proposed id
                stamps += tuple(stamp - 1 for stamp in stamps if stamp)
            is_deletion = op.input[1].get("kind") == "delete"
            rules_versions = (spec.RULES_V7, spec.RULES_V6, 0) if is_deletion else (spec.RULES_V7,)
            for stamp, rules_version in product(stamps, rules_versions):
                command = commands[i]
                if isinstance(command, spec.Write):
                    command = command._replace(proposed_id=stamp)
                after, reply = spec.apply(state, command, rules_version)
                if op.ret is None or _is_recorded(op, is_open, reply, spec.visible_reply(after, command, reply)):
                    stack.append((done | 1 << i, after))
    return False


def _is_closed_registration(op: Operation) -> bool:
    return op.input[0] == "create_user" and op.output.get("reason") == "registration-closed"


def _is_recorded(op: Operation, is_open: bool, *replies: spec.Reply) -> bool:
    output = op.output
    counts_users = "chat" not in op.input[1] and output["type"] != "chat_created"
    ignored = {"as_of": output["as_of"]} if output["type"] == "users" or (is_open and counts_users) else {}
    return output in [plain_record(reply) | ignored for reply in replies]


def _stamps(op: Operation, ids: tuple[int, ...]) -> tuple[int, ...]:
    if op.ret is None:
        return ids
    for key in ("message_id", "user_id", "chat_id"):
        if key in op.output:
            return (int(op.output[key]),)
    return (0,)


def _ids(operations: Sequence[Operation]) -> set[int]:
    found: set[int] = set()

    def look(value: Any, key: str = "") -> None:
        if isinstance(value, dict):
            for k, v in value.items():
                look(v, k)
        elif isinstance(value, list | tuple):
            for v in value:
                look(v, key)
        elif key in ("actor", "chat", "message_id", "user_id", "user_ids", "chat_id", "author"):
            found.add(int(value))

    for op in operations:
        look(op.input[1])
        if op.ret is not None:
            look(op.output)
    return found
