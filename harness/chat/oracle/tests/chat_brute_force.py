"""The definition of linearizability, tried in every order: slow, and with nothing clever in it.

One state of the whole service, ``without_accounts.apply`` for every step, no projections and no evidence. An
operation of unknown outcome is tried with every id that occurs anywhere in the history, and with none in particular; it
may also never happen. It shares neither the records' codec nor the exceptions for old releases with the oracle.
"""

from collections.abc import Sequence
from itertools import product
from typing import Any

from linearizability import Operation
from telegraft.harness.chat.oracle.tests.plain_records import plain_command, plain_record
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

FIRST_RELEASE = ("create_user", "create_chat", "join", "leave", "send")
LATER_RULES = (spec.RULES_V6, spec.RULES_V7, spec.RULES_V10, spec.RULES_V11)


def is_linearizable(operations: Sequence[Operation]) -> bool:
    """Whether some order explains all replies. For a dozen operations at most."""
    ops = [op for op in operations if op.ret is not None or isinstance(plain_command(*op.input), spec.Write)]
    commands = [plain_command(*op.input) for op in ops]
    opened = min((op.call for op in operations if op.input[1].get("open_directory")), default=None)
    newest = spec.RULES_V11 if opened is None else spec.RULES_V10
    must = sum(1 << i for i, op in enumerate(ops) if op.ret is not None)
    before = [sum(1 << j for j, other in enumerate(ops) if other.ret is not None and other.ret < op.call) for op in ops]
    ids = (0, *sorted(_ids(operations)))
    seen: set[tuple[int, spec.State, int]] = set()
    stack = [(0, spec.initial(), 0 if opened is None else spec.RULES_V7)]
    while stack:
        done, state, rules = stack.pop()
        if done & must == must:
            return True
        if (done, state, rules) in seen:
            continue
        seen.add((done, state, rules))
        for i, op in enumerate(ops):
            if done >> i & 1 or before[i] & ~done:
                continue
            is_open = opened is not None and op.ret is not None and op.ret >= opened
            if is_open and _is_closed_registration(op):
                stack.append((done | 1 << i, state, rules))
                continue
            stamps = _stamps(op, ids)
            if op.input[1].get("kind") == "ban":  # the removal of a member takes the proposed id
                stamps += tuple(stamp - 1 for stamp in stamps if stamp)
            is_new = op.input[0] == "decline" or op.input[1].get("kind") in ("ban", "unban")
            oldest = max(rules, spec.RULES_V6 if is_new else 0)
            rules_versions = [oldest, *(version for version in LATER_RULES if oldest < version <= newest)]
            outcomes = set()
            for stamp, rules_version in product(stamps, rules_versions):
                command = commands[i]
                if isinstance(command, spec.Write):
                    command = command._replace(proposed_id=stamp)
                after, reply = without_accounts.apply(state, command, rules_version)
                if (after, reply) in outcomes:  # older rules did the same, and the upgrade can still follow
                    continue
                outcomes.add((after, reply))
                replies = [spec.visible_reply(after, command, reply), *([] if rules_version else [reply])]
                if op.ret is None or _is_recorded(op, is_open, *replies):
                    is_upgraded = after.last_id > state.last_id and op.input[0] not in FIRST_RELEASE
                    stack.append((done | 1 << i, after, max(rules_version, 2) if is_upgraded else rules_version))
    return False


def _is_closed_registration(op: Operation) -> bool:
    return op.input[0] == "create_user" and op.output.get("reason") == "registration-closed" and not op.output["as_of"]


def _is_recorded(op: Operation, is_open: bool, *replies: spec.Reply) -> bool:
    output = op.output
    counts_users = "chat" not in op.input[1] and output["type"] != "chat_created"
    has_other_users = is_open and counts_users and output["as_of"] > replies[0].as_of
    ignored = {"as_of": output["as_of"]} if has_other_users else {}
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
