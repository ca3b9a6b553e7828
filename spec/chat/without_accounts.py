"""Applies commands to the chats alone, for checks that know nothing of accounts and sessions.

It states no rules. It selects those of ``chats`` or of ``old_rules``, because a history may come from any release.
"""

from functools import partial
from typing import TypeAlias

from telegraft.spec.chat import chats, old_rules
from telegraft.spec.chat.old_rules import RULES_V7, RULES_V11, differs, is_removal
from telegraft.spec.chat.types import Manage

ChatResult: TypeAlias = tuple[chats.State, chats.Reply]


def apply(state: chats.State, command: chats.Command, rules_version: int = RULES_V11) -> ChatResult:
    """Apply a command of ``telegraft.spec.chat.types``, as a history records it."""
    if isinstance(command, chats.Query):
        return state, chats.query(state, command)
    return chats.transact(state, command, partial(write, rules_version=rules_version))


def write(state: chats.State, command: chats.Write, new_id: int, rules_version: int = RULES_V11) -> ChatResult:
    """Execute a write that is not a retry, without storing its response."""
    if isinstance(command, Manage) and rules_version >= RULES_V7 and not is_removal(command):
        return chats.execute(state, command, new_id)  # only its effects on webhooks and links have changed since
    if differs(command, 0, rules_version):
        return old_rules.write_on_chat(state, command, new_id, rules_version)
    return chats.execute(state, command, new_id)
