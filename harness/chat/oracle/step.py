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
from harness.chat.oracle.evidence import NO_POSITION, Place, is_beyond_retention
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

    # A reply that counts 3 entries cannot come before the third, unless its own write appends that.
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


def missing_entry(state: State, request: Request) -> Place | None:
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
        for rules_version in rules_versions(command):
            for responses in variants:
                yield service.write(command, stamp, rules_version, responses)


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

    text = ascii((command, outcome))
    return int.from_bytes(blake2b(text.encode(), digest_size=FINGERPRINT_BYTES).digest())
