"""Keeps the function names of release 0.5.0 working, in which each rule took a ``rules_version``.

It states no rules: each function chooses between today's and ``old_rules``. Nothing here changes with a new command.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from types import ModuleType
from typing import TypeAlias

from telegraft.spec.chat import accounts, administrators, chats, erasure, old_rules, service, sessions
from telegraft.spec.chat.account_types import AccountWrite, CloseAccount, ForgetTexts, Reply, Request, State
from telegraft.spec.chat.old_rules import RULES_V7, RULES_V10, differs
from telegraft.spec.chat.types import Chat, Manage, Message, SendAbout, WriteOnChat

ChatResult: TypeAlias = tuple[chats.State, chats.Reply]
Result: TypeAlias = tuple[State, Reply]


def add_released_names(package: ModuleType) -> None:
    """Put each name where the release had it."""
    vars(package).update(
        write_on_chat=_write_on_chat,
        send_about=_execute_on_chat,
        invite=_execute_on_chat,
        manage=_execute_on_chat,
        delete_message=_delete_message,
        remove=_remove,
        ban=_ban,
    )
    vars(accounts).update(
        initial=service.initial,
        apply=old_rules.apply,
        execute=old_rules.apply,
        dispatch=_dispatch,
        write=_write_account,
        write_chat=_write_chat,
        set_administrator=_administer,
        visible_reply=service.visible_reply,
        with_profiles=service.with_profiles,
        without_orphans=service.without_orphans,
        ask_for_sessions=administrators.ask_for_sessions,
        offer_claim=administrators.offer_claim,
        claim_administration=administrators.claim_administration,
        may_operate=administrators.may_operate,
    )
    vars(sessions).update(issue_reset_code=_administer, demote=_demote)
    vars(erasure).update(
        DELETE_LIMIT=old_rules.DELETE_LIMIT,
        ERASE_SCAN_LIMIT=old_rules.ERASE_SCAN_LIMIT,
        first_step=_first_step,
        close_account=_erase,
        forget_texts=_erase,
        delete_chat=old_rules.delete_chat,
        delete_messages=_delete_messages,
        erase_texts=old_rules.erase_texts,
    )


def apply(state: chats.State, command: chats.Command, rules_version: int = RULES_V10) -> ChatResult:
    """Apply a command of ``telegraft.spec.chat.types`` to a state without accounts, as a history records it."""
    if isinstance(command, chats.Query):
        return state, chats.query(state, command)
    return chats.transact(state, command, partial(write, rules_version=rules_version))


def write(state: chats.State, command: chats.Write, new_id: int, rules_version: int = RULES_V10) -> ChatResult:
    """Execute a write that is not a retry, without storing its response."""
    if isinstance(command, Manage) and rules_version >= RULES_V7:  # only its effect on webhooks has changed since
        return chats.execute(state, command, new_id)
    if differs(command, 0, rules_version):
        return old_rules.write_on_chat(state, command, new_id, rules_version)
    return chats.execute(state, command, new_id)


def _write_on_chat(state: chats.State, new_id: int, command: WriteOnChat, rules_version: int) -> ChatResult:
    return write(state, command, new_id, rules_version)


def _execute_on_chat(
    state: chats.State, chat: Chat, new_id: int, command: WriteOnChat, rules_version: int = RULES_V10
) -> ChatResult:
    if rules_version < RULES_V7:
        return old_rules.execute_on_chat(state, chat, new_id, command, rules_version)
    return chats.execute_on_chat(state, chat, new_id, command)


def _delete_message(
    state: chats.State, chat: Chat, new_id: int, command: SendAbout, target: Message, rules_version: int
) -> ChatResult:
    if rules_version < RULES_V7:
        return old_rules.delete_message(state, chat, new_id, command, target)
    return chats.delete_message(state, chat, new_id, command, target)


def _remove(state: chats.State, chat: Chat, new_id: int, command: Manage, rules_version: int) -> ChatResult:
    return old_rules.remove(state, chat, new_id, command, rules_version)


def _ban(state: chats.State, chat: Chat, new_id: int, command: Manage, rules_version: int) -> ChatResult:
    if rules_version < RULES_V7:
        return old_rules.ban(state, chat, new_id, command)
    return chats.ban(state, chat, new_id, command)


def _dispatch(state: State, request: Request, session_id: int, step_limit: int, rules_version: int) -> Result:
    if differs(request, step_limit, rules_version):
        return old_rules.dispatch(state, request, session_id, step_limit, rules_version)
    return service.dispatch(state, request, session_id, step_limit)


def _write_chat(state: State, command: chats.Write, step_limit: int, rules_version: int) -> Result:
    if differs(command, step_limit, rules_version):
        return old_rules.dispatch(state, command, 0, step_limit, rules_version)
    return service.write_chat(state, command, step_limit)


def _write_account(
    state: State, command: AccountWrite, session_id: int, step_limit: int = 0, rules_version: int = RULES_V10
) -> Result:
    if differs(command, step_limit, rules_version):
        return old_rules.dispatch(state, command, session_id, step_limit, rules_version)
    return accounts.execute_write(state, command, session_id, step_limit)


def _administer(state: State, command: AccountWrite, rules_version: int = RULES_V10) -> Result:
    return _write_account(state, command, 0, 0, rules_version)


def _erase(state: State, command: CloseAccount | ForgetTexts, limit: int, rules_version: int = RULES_V10) -> Result:
    return _write_account(state, command, 0, limit, rules_version)


def _demote(state: State, user_id: int, rules_version: int) -> State:
    demoted = administrators.demote(state, user_id)
    if rules_version < RULES_V7:
        return old_rules.with_old_reset_codes(state, demoted)
    return demoted


def _first_step(messages: Iterable[Message], limit: int) -> list[Message]:
    return erasure.next_step(messages, limit) if limit else []


def _delete_messages(state: State, subject: Chat, limit: int) -> tuple[State, bool]:
    if limit:
        return erasure.delete_newest_messages(state, subject, limit)
    rest = subject.messages[: -old_rules.DELETE_LIMIT]
    return erasure.with_chat(state, subject._replace(messages=rest)), not rest
