"""Takes a step under all versions of the rules at once, so that a sweep need not guess when an upgrade happened.

An invitation gets the same reply under all rules, but leaves different rights to join. So each moment of an upgrade
leads to another state. A *relaxed* state merges them: it has the rights that each user may have in each chat, and
forgets which of them go together. Only a write that appends narrows them, so other calls still never have to wait.

If a history is invalid even then, it is invalid. This never shows that a history is valid.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TypeAlias

from linearizability.limits import ticking
from telegraft.harness.chat.oracle.commands import (
    FIRST_RULES,
    RULES_VERSIONS,
    first_rules_with,
    is_ban,
    is_rejected,
    is_removal,
    log_of,
)
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.incremental_spec import Service
from telegraft.harness.chat.oracle.requests import NEXT_ID, Request
from telegraft.harness.chat.oracle.state import State, digest
from telegraft.spec import chat as spec

Step: TypeAlias = Callable[[State, Request], list[State]]

NOBODY = -spec.ID_MAX - 1
"""Stands for the user of a write that is not about anyone's right to join."""


def relaxed_successors(state: State, request: Request, step: Step) -> list[State]:
    """Try a write with each right that matters to it. Return one state for each outcome, whatever rights it leaves."""
    begun = (rules for rules, by_ns in request.evidence.upgraded_ns.items() if by_ns < request.not_before_ns)
    upgraded = replace(state, rules=max([state.rules, *begun]))

    outcomes: dict[tuple[int, int], list[tuple[int, State]]] = defaultdict(list)
    for user, variant in right_variants(upgraded, request.call.command):
        for after in step(variant, request):
            outcomes[after.last_id, after.fingerprint].append((user, after))

    found = []
    for (last_id, fingerprint), reached in outcomes.items():
        if last_id != state.last_id:
            found.append(_merged(state, request.call.command, reached))
        elif fingerprint == state.fingerprint:
            found.append(state)
        else:  # it has only stored a response
            _, after = reached[0]
            found.append(replace(after, rules=state.rules))
    return found


def upgrades_shown(evidence: Evidence, forced: Iterable[tuple[Request, State]]) -> dict[int, float]:
    """Return by when each version of the rules had begun, judging also by the calls that appended nothing.

    ``forced`` has each request of a forced prefix with the state after it.
    """
    shown = [(first_rules_with(call.command), call) for call in evidence.calls if call.is_answered]

    # A refused deletion tells a member the chat's length, so it met the same roles in every order.
    for request, state in ticking(list(forced), evidence.tick):
        call = request.call
        is_refused = call.is_answered and request.depends_on_rules and is_rejected(call.reply, "not-allowed")
        if is_refused and call.reply and call.reply.as_of == state.service.length(log_of(call.command)):
            replies = {rules: state.service.write(call.command, NEXT_ID, rules, None).reply for rules in RULES_VERSIONS}
            shown.append((min((rules for rules in replies if replies[rules] == call.reply), default=FIRST_RULES), call))

    upgraded_ns: dict[int, float] = {}
    for rules, call in shown:
        if rules != FIRST_RULES:
            upgraded_ns[rules] = min(call.end_ns, upgraded_ns.get(rules, call.end_ns))
    return upgraded_ns


def right_variants(state: State, command: spec.Command) -> list[tuple[int, State]]:
    """Return each user whose right a command can read or change, with a state for each right that is possible."""
    service = state.service
    chat = service.chat(log_of(command))
    if chat is None:
        return [(NOBODY, state)]

    found = []
    for user in _affected_users(service, chat, command):
        for right, rules in service.possible_rights(chat.chat_id, user).items():
            variant = service.with_only_right(chat, user, right)
            found.append((user, State(variant, state.last_id, state.fingerprint, rules=max(rules, state.rules))))
    return found or [(NOBODY, state)]


def _affected_users(service: Service, chat: spec.Chat, command: spec.Command) -> list[int]:
    match command:
        case spec.Join() | spec.Decline():
            return [command.actor]
        case spec.Manage(kind="ban" | "remove", user_id=user):
            return [user, *service.possible_invitees(chat.chat_id, user)]
        case spec.Invite() | spec.Manage():
            return [command.user_id]
        case spec.MakePrivate() if chat.guests is None:
            return sorted(chat.members | {chat.owner})
    return []


def _merged(state: State, command: spec.Command, reached: list[tuple[int, State]]) -> State:
    """Return one state for those that a write has reached by appending the same entries."""
    chat = state.service.chat(log_of(command))
    oldest = min((after for _, after in reached), key=lambda after: after.rules)
    if chat is None or all(user == NOBODY for user, _ in reached):
        return oldest

    # These two append if anyone still has an invitation from that user. They do not show who.
    is_second_ban = is_ban(command) and command.user_id in chat.banned
    removes_outsider = is_removal(command) and command.user_id not in chat.members
    before = {user: state.service.possible_rights(chat.chat_id, user) for user, _ in reached}
    may_be_others = is_second_ban or (removes_outsider and len(before) > 1)
    changed = {user: dict(before[user]) if may_be_others else {} for user, _ in reached}
    for user, after in reached:
        right = after.service.right_of(chat.chat_id, user)
        changed[user][right] = min(after.rules, changed[user].get(right, after.rules))

    fingerprint = oldest.fingerprint
    for user, rights in changed.items():
        fingerprint ^= digest((chat.chat_id, user, sorted(before[user].items())))
        fingerprint ^= digest((chat.chat_id, user, sorted(rights.items())))
    return replace(oldest, service=oldest.service.with_possible_rights(chat.chat_id, changed), fingerprint=fingerprint)
