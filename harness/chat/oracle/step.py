"""Defines a step of the chat's model: the specification executes a request, and must give the recorded reply.

Ids only grow, and entries keep their positions. So a step is also refused if it passes over an id that a reply shows,
or puts another entry in that one's place. That prunes the search, and accepts nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import cast

from harness.chat.oracle.commands import CLOSED, DIRECTORY, NEW_ID, Position, is_rejected, log_of, rules_versions
from harness.chat.oracle.evidence import NO_POSITION, is_beyond_retention
from harness.chat.oracle.incremental_spec import Effect, Service
from harness.chat.oracle.requests import NEXT_ID, Request
from spec import chat as spec
from spec.chat import service as spec_service

FINGERPRINT_BYTES = 16


@dataclass(slots=True, unsafe_hash=True)
class State:
    """A state of the specification. Within one history, ``last_id`` determines all entries that replies show, and
    ``fingerprint`` the other entries and the stored responses."""

    service: Service = field(default_factory=Service, compare=False)
    last_id: int = 0
    fingerprint: int = 0
    appended: Sequence[Position] = field(default=(), compare=False)  # by the step that led here


def successors(state: State, request: Request) -> list[State]:
    """Return the states that can follow a request, which are none if its reply is impossible."""
    service = state.service
    call = request.call
    if type(call.reply) not in NEW_ID and missing_entry(state, request) is not None:
        return []
    if call.is_query:
        return [state] if fits(request, service, answer(service, request)) else []

    found = []
    for effect in _attempts(state, request):
        if not fits(request, service, effect.reply):
            continue

        changed, appended = service.after(effect)
        if not _agrees_with_replies(request, state.last_id, appended):
            continue
        if changed is service:
            found.append(state)
        else:
            fingerprint = state.fingerprint ^ _fingerprint(request, effect, appended)
            found.append(State(changed, changed.last_id, fingerprint, appended))
    return found


def answer(service: Service, request: Request) -> spec.Reply:
    """Return the specification's reply to a call that changes nothing."""
    command = request.call.command
    if not is_rejected(request.expected, CLOSED):
        return service.query(command)

    # Only clients outside the history can have closed registration.
    settings = spec_service.initial()._replace(is_registration_closed=not request.evidence.counts_users)
    _, reply = spec_service.apply(settings, command)
    return cast("spec.Reply", reply)


def missing_entry(state: State, request: Request) -> tuple[int, int] | None:
    """Return a log and a length that the reply reports, but that the log has not reached."""
    for reported in request.evidence.lengths.get(request.call, ()):
        log, length = reported
        if state.service.length(log) < length:
            return reported
    return None


def fits(request: Request, service: Service, reply: spec.Reply) -> bool:
    """Return whether the recorded reply is the specification's. Release 0.1.0 hid no lengths, so both forms fit."""
    expected = request.expected
    command = request.call.command
    if expected is None:
        return True
    if type(reply) is not type(expected):
        return False
    if reply == expected:
        return True
    if not request.evidence.checks_length(command, reply):
        return reply._replace(as_of=expected.as_of) == expected
    return service.visible_reply(command, reply) == expected


def _attempts(state: State, request: Request) -> Iterator[Effect]:
    """Yield the effects of a write, for each value of what a history does not record."""
    service = state.service
    evidence = request.evidence
    command = request.call.command
    next_id = evidence.next_id(state.last_id)

    stored = service.stored_responses(request.call.scope) if request.transaction else None
    variants = [stored]
    if stored and request.may_expire and is_beyond_retention(stored[0].time_ms, int(min(next_id, evidence.ids[-1]))):
        variants.append(())

    for stamp in request.stamps:
        if stamp > next_id or (stamp == NEXT_ID and request.must_append and not _is_at_hole(service, request)):
            continue
        for rules_version in rules_versions(command):
            for responses in variants:
                yield service.write(command, stamp, rules_version, responses)


def _is_at_hole(service: Service, request: Request) -> bool:
    log = log_of(request.call.command)
    return service.length(log) + 1 not in request.evidence.by_position[log]


def _agrees_with_replies(request: Request, last_id: int, appended: Sequence[Position]) -> bool:
    if not appended:
        return not request.must_append

    evidence = request.evidence
    for log, seq, entry_id in appended:
        shown = evidence.by_id.get(entry_id)
        if shown is None:
            is_in_place = seq not in evidence.by_position[log]
        else:
            is_own = shown.scope is None or (shown.scope == request.call.scope and seq == appended[-1].seq)
            is_stamped = appended[0].message_id in request.stamps
            is_in_place = is_own and is_stamped and shown.log == log and shown.seq in (seq, NO_POSITION)
        if not is_in_place or entry_id > evidence.next_id(last_id):
            return False
        last_id = entry_id
    return request.is_free or (last_id in request.stamps and last_id in evidence.by_id)


def _fingerprint(request: Request, effect: Effect, appended: Sequence[Position]) -> int:
    """Return a hash of what a step changed that its last id does not determine, or 0 if there is nothing."""
    if not request.transaction and not request.is_free:
        return 0

    command: object = effect.command
    outcome: object = effect.reply
    if request.is_unseen_text and appended[0][:2] not in request.evidence.targets:  # nothing depends on its author
        command = spec.Send.__name__
    if request.must_append:  # no reply shows it, so only the id of a user or a chat can matter
        outcome = [(log, seq, entry_id if log == DIRECTORY else 0) for log, seq, entry_id in appended]
    if request.may_expire:
        outcome = (outcome, effect.after.last_id)
    text = ascii((command, outcome))
    return int.from_bytes(blake2b(text.encode(), digest_size=FINGERPRINT_BYTES).digest())
