"""Defines a step of the chat's model: the specification executes a request, and must give the recorded reply.

Ids only grow, and entries keep their positions. So a step is also refused if it passes over an id that a reply shows,
or puts another entry in that one's place. That prunes the search, and accepts nothing.
"""

from collections.abc import Iterator, Sequence
from typing import cast

from linearizability.limits import Exhausted
from telegraft.harness.chat.oracle.commands import (
    CLOSED,
    DIRECTORY,
    FIRST_RULES,
    FIRST_WRITES,
    HIDDEN_LENGTHS,
    NEW_ID,
    RULES_VERSIONS,
    TODAYS_RULES,
    Position,
    first_rules_with,
    is_rejected,
    is_reuse,
    log_of,
)
from telegraft.harness.chat.oracle.evidence import NO_POSITION, Place, is_beyond_retention, reports_user_count
from telegraft.harness.chat.oracle.incremental_spec import Effect, Service
from telegraft.harness.chat.oracle.relaxation import relaxed_successors, right_variants
from telegraft.harness.chat.oracle.requests import NEXT_ID, Request
from telegraft.harness.chat.oracle.state import State, digest
from telegraft.spec import chat as spec
from telegraft.spec.chat import service as spec_service


def successors(state: State, request: Request) -> list[State]:
    """Return the states that can follow a request, which are none if its reply is impossible."""
    if request.evidence.is_relaxed and not request.call.is_query:
        return relaxed_successors(state, request, _exact_successors)
    return _exact_successors(state, request)


def _exact_successors(state: State, request: Request) -> list[State]:
    service = state.service
    call = request.call

    # A reply that counts 3 entries cannot come before the third, unless its own write appends that.
    if type(call.reply) not in NEW_ID and missing_entry(state, request) is not None:
        return []
    if call.is_query:
        return [state] if fits(request, state, answer(service, request)) else []

    found = []
    for effect, rules in _attempts(state, request):
        upgraded = state if rules == state.rules else State(service, state.last_id, state.fingerprint, rules=rules)
        if not fits(request, upgraded, effect.reply):
            continue

        changed, appended = service.after(effect)
        if not _agrees_with_replies(request, state.last_id, appended):
            continue
        if changed is service:
            found.append(upgraded)
        else:
            fingerprint = state.fingerprint ^ _fingerprint(request, effect, appended)
            if request.evidence.oldest_rules < spec.RULES_V7 and not request.evidence.is_relaxed:
                fingerprint ^= _admission_fingerprint(effect)
            if appended and type(call.command) not in FIRST_WRITES:
                rules = max(rules, HIDDEN_LENGTHS)
            found.append(State(changed, changed.last_id, fingerprint, appended, rules))
    return found


def path_of(order: Sequence[Request], rules: int) -> list[State]:
    """Replay an order, and return the state after each request. It backtracks to find when the rules changed."""
    path: list[State] = []
    untried: list[Iterator[State]] = [iter([State(rules=rules)])]
    dead_ends = set()
    while untried:
        state = next(untried[-1], None)
        if state is None:
            untried.pop()
            if path:
                dead_end = path.pop()
                dead_ends.add((len(path), dead_end))
        elif len(path) == len(order):
            return [*path, state][1:]
        elif (len(path), state) not in dead_ends:
            request = order[len(path)]
            request.evidence.tick()
            path.append(state)
            untried.append(iter(successors(state, request)))
    raise Exhausted("the order that was found failed its replay, which is a bug in the checker")


def specified_reply(state: State, request: Request) -> spec.Reply:
    """Return the reply under the newest rules that the history allows, before any length is hidden."""
    call = request.call
    if call.is_query:
        return answer(state.service, request)
    if request.evidence.is_relaxed:
        _, state = right_variants(state, call.command)[-1]
    stored = state.service.stored_responses(call.scope)
    return state.service.write(call.command, request.stamps[0], request.evidence.newest_rules, stored).reply


def answer(service: Service, request: Request) -> spec.Reply:
    """Return the specification's reply to a call that changes nothing."""
    command = request.call.command
    if not is_rejected(request.expected, CLOSED):
        return service.query(command)

    # Only clients outside the history can have closed registration.
    may_be_closed = request.call.end_ns >= request.evidence.opened_ns
    settings = spec_service.initial()._replace(is_registration_closed=may_be_closed)
    _, reply = spec_service.apply(settings, command)
    return cast("spec.Reply", reply)


def missing_entry(state: State, request: Request) -> Place | None:
    """Return a log and a length that the reply reports, but that the log has not reached."""
    for reported in request.evidence.lengths.get(request.call, ()):
        log, length = reported
        if state.service.length(log) < length:
            return reported
    return None


def fits(request: Request, state: State, reply: spec.Reply) -> bool:
    """Return whether the recorded reply is what its caller may see of the specification's."""
    expected = request.expected
    command = request.call.command
    if expected is None:
        return True
    if type(reply) is not type(expected):
        return False
    if not request.evidence.counts_users and reports_user_count(command, reply):
        return reply._replace(as_of=expected.as_of) == expected and _fits_count(request, expected.as_of, reply.as_of)
    if not isinstance(reply, spec.Rejected | spec.Unchanged):
        return reply == expected

    # The first release hid no lengths. Until the whole cluster is upgraded, any reply may come from one of its nodes.
    if reply == expected and state.rules == request.evidence.oldest_rules == FIRST_RULES:
        return True
    return state.service.visible_reply(command, reply) == expected


def tells_hidden_length(state: State, request: Request) -> bool:
    """Return whether a reply that fits this state has a length that today's release would hide from its caller."""
    reply = request.call.reply
    if not isinstance(reply, spec.Rejected | spec.Unchanged):
        return False
    return state.service.visible_reply(request.call.command, reply) != reply


def _fits_count(request: Request, reported: int, own_users: int) -> bool:
    """Return whether a user count is possible in an open directory. Others add users, and close only those."""
    call = request.call
    if call.is_certain and call.end_ns < request.evidence.counted_until_ns:
        return reported == own_users

    # A retry repeats the stored response, however the directory has changed since.
    if not request.may_expire and not is_reuse(request.expected):
        replies = (other.call.reply for other in request.transaction if other.call.is_answered)
        first = next((reply for reply in replies if not is_reuse(reply)), None)
        if first is not None and first.as_of != reported:
            return False
    return reported >= own_users


def _attempts(state: State, request: Request) -> Iterator[tuple[Effect, int]]:
    """Yield the effects of a write, for each value of what a history does not record, and the rules after each."""
    service = state.service
    evidence = request.evidence
    command = request.call.command
    next_id = evidence.next_id(state.last_id)

    # A retry may come a day after the first attempt. The history does not say whether the stored response had expired
    # by then, so the write is tried with and without it.
    stored = service.stored_responses(request.call.scope) if request.transaction else None
    variants = [stored]
    if stored and request.may_expire and is_beyond_retention(stored[0].time_ms, int(min(next_id, evidence.ids[-1]))):
        variants.append(())

    for stamp in request.stamps:
        if stamp > next_id:  # ids only grow, so no later write could get the one that this would skip
            continue
        if stamp == NEXT_ID and request.must_append and not _is_at_hole(service, request):
            continue
        for responses in variants:
            if state.rules == TODAYS_RULES or not request.depends_on_rules:
                yield service.write(command, stamp, evidence.newest_rules, responses), state.rules
                continue

            # Of several versions with one effect, the oldest is enough, because the upgrade can still follow.
            effects: list[Effect] = []
            oldest = max(state.rules, first_rules_with(command))
            for rules in (oldest, *[newer for newer in RULES_VERSIONS if oldest < newer <= evidence.newest_rules]):
                effect = service.write(command, stamp, rules, responses)
                if effect not in effects:
                    effects.append(effect)
                    yield effect, rules


def _is_at_hole(service: Service, request: Request) -> bool:
    """Return whether no reply shows the next position of the request's log."""
    log = log_of(request.call.command)
    return service.length(log) + 1 not in request.evidence.by_position[log]


def _agrees_with_replies(request: Request, last_id: int, appended: Sequence[Position]) -> bool:
    """Return whether the entries that a write appended after ``last_id`` fit what all replies show.

    Suppose that a reply shows id 40 at position 3 of a chat, and none shows position 2. A free write may then append
    id 21 at position 2. It may not append id 22 at position 3, nor id 41 before id 40 exists.
    """
    if not appended:
        return not request.must_append

    evidence = request.evidence
    for log, seq, entry_id in appended:
        if entry_id > evidence.next_id(last_id):
            return False
        last_id = entry_id

        shown = evidence.by_id.get(entry_id)
        if shown is None:
            if seq in evidence.by_position[log]:
                return False
            continue

        # The ban of a member appends two entries. The first takes the stamp, and the last has the transaction id.
        is_stamped = appended[0].message_id in request.stamps
        is_own = shown.scope is None or (shown.scope == request.call.scope and seq == appended[-1].seq)
        is_in_place = shown.log == log and shown.seq in (seq, NO_POSITION)
        if not (is_stamped and is_own and is_in_place):
            return False

    # Unless the write is free, the hints have found its entry, and it must have appended that one.
    return request.is_free or (last_id in request.stamps and last_id in evidence.by_id)


def _fingerprint(request: Request, effect: Effect, appended: Sequence[Position]) -> int:
    """Return a hash of what a step changed that its last id does not determine, or 0 if there is nothing.

    The search visits equal states once, so the hash omits what no reply can depend on. Two lost texts that fill two
    holes give the same state in either order. A lost join and a lost leave do not.
    """
    if not request.transaction and not request.is_free:
        return 0

    # Only a request about a message, such as an edit, depends on who wrote a text that nobody has read.
    command: object = effect.command
    if request.is_unseen_text and (appended[0].log, appended[0].seq) not in request.evidence.targets:
        command = spec.Send.__name__

    # The write's reply is not compared, so only the id of a new user or chat can matter. A chat's is its ``log``.
    outcome: object = effect.reply
    if request.must_append:
        outcome = [(log, seq, entry_id if log == DIRECTORY else 0) for log, seq, entry_id in appended]
    if request.may_expire:  # then it also matters when the response was stored
        outcome = (outcome, effect.after.last_id)

    return digest((command, outcome))


def _admission_fingerprint(effect: Effect) -> int:
    """Return a hash of the rights to join that a write gave or took, which depend on the version of the rules.

    Giving and taking a right cancel out. So the states after an early and a late upgrade become equal again.
    """
    if type(effect.command) is spec.Send or log_of(effect.command) == DIRECTORY or not effect.before.chats:
        return 0

    (before,) = effect.before.chats
    (after,) = effect.after.chats
    changes = (
        (before.guests or frozenset(), after.guests or frozenset()),
        (before.invitations, after.invitations),
        (before.replaced, after.replaced),
    )
    fingerprint = 0
    for kind, (old, new) in enumerate(changes):
        for right in () if old is new else old ^ new:
            fingerprint ^= digest((before.chat_id, kind, right))
    return fingerprint
