"""Unseen entries: no answer shows them, but they must exist, because the log became longer than the shown entries.

Theory of operation
-------------------
A position that no answer shows was filled by an operation of unknown outcome. Which one, and when, is open: this module
proposes a likely solution, and the replay of the whole order checks it. If it fails, there is no verdict here, and the
exact partitions look for another solution.

The positions of one log are filled in their order, with the members that the log has so far. Of the operations that
were called in time, the earliest is taken that the specification would allow to leave an entry there; joins, leaves and
commands that manage members come last. Its instant is the first that is possible: not before its call, and not before
the last call of an operation that met a shorter log. In the chain it comes after everything that had certainly happened
before that instant, after the entries of other logs in a list of chats that does not show it yet, between its
neighbours in its own log, and where the ids leave room for one more.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from harness.chat.oracle.commands import BY_TYPE, DIRECTORY, MEMBERSHIP, About, entry_of, made_by, subject
from harness.chat.oracle.fast_path import LOOK, Log, Place
from harness.chat.oracle.log_contents import Gathered
from spec import chat as spec

LATE = 1 << 100
"""An instant that no clock shows."""


class _Seen(NamedTuple):
    """The times of one log, by length: the last call of an operation that met a shorter log, and the first return of
    one that met this length."""

    shorter: list[int]
    reached: list[int]


class _Unseen(NamedTuple):
    """An entry that must be there: its position, and the earliest instant at which it can have come."""

    log: int
    position: int
    instant: int


def chain_of(gathered: Gathered) -> list[Place] | None:
    """The places of all entries, seen or not, in the order of the chain; None if no likely solution is found.
    Operations that are taken to have left an entry become ``bound``."""
    if not _name_creations(gathered):
        return None
    chain = sorted(gathered.places)
    missing = sum(log.length for log in gathered.logs.values()) - len(chain)  # each place is there once
    if missing == 0:
        return chain
    if missing > len(gathered.loose):
        return None
    shown = Counter([log for _, log, _, _, _ in chain])
    gaps = {key: log for key, log in gathered.logs.items() if shown[key] < log.length}
    unseen = _fill(gathered, gaps)
    return None if unseen is None else _with_unseen(gathered, chain, unseen)


def _name_creations(gathered: Gathered) -> bool:
    """Bind the creation of each chat that no answer shows to an operation of unknown outcome. Its id is the chat's."""
    headless = sorted(k for k, log in gathered.logs.items() if k != DIRECTORY and log.length and log.entry(1) is None)
    if not headless:
        return True
    names = {item.chat_id: item.name for reply in _lists_of_chats(gathered) for item in reply.items}
    makers = [n for n in gathered.loose if _about(gathered, n) is About.NEW_CHAT]
    for chat in headless:
        if not makers:
            return False
        named = (n for n in makers if names.get(chat) in (None, entry_of(gathered.decoded[n][0]).text))
        maker = next(named, makers[0])  # it may have got another name
        makers.remove(maker)
        gathered.loose.remove(maker)
        gathered.tell(chat, entry_of(gathered.decoded[maker][0], 1, chat))
        gathered.bound[maker] = (chat, 1)
    return True


def _lists_of_chats(gathered: Gathered) -> Iterator[spec.Chats]:
    """Every list of chats among the answers."""
    for number in gathered.plain.others:
        reply = gathered.decoded[number][1]
        if isinstance(reply, spec.Chats):
            yield reply


def _about(gathered: Gathered, number: int) -> About:
    return BY_TYPE[type(gathered.decoded[number][0])].about


def _fill(gathered: Gathered, gaps: dict[int, Log]) -> list[_Unseen] | None:
    """Choose the operations that left the unseen entries, and their instants; None if some position stays empty."""
    able: dict[int, list[int]] = {key: [] for key in gaps}
    for number in gathered.loose:
        if _about(gathered, number) is not About.NEW_CHAT:
            able.get(subject(gathered.decoded[number][0]), []).append(number)
    seen = _seen(gathered, gaps)
    found: list[_Unseen] = []
    for key, log in gaps.items():
        members: set[int] = set()
        instant = -LATE
        for position in range(1, log.length + 1):
            entry = log.entry(position)
            if entry is None:
                gathered.tick()
                filler = _filler(gathered, key, able[key], members, seen[key].reached[position])
                if filler is None:
                    return None
                able[key].remove(filler)
                gathered.bound[filler] = (key, position)
                instant = max(instant, gathered.operations[filler].call, seen[key].shorter[position])
                found.append(_Unseen(key, position, instant))
                entry = log.unseen[position] = entry_of(gathered.decoded[filler][0], position, 0)
            if entry.kind in MEMBERSHIP:
                (members.update if MEMBERSHIP[entry.kind][1] else members.difference_update)(spec.moved_by(entry))
    return found


def _filler(gathered: Gathered, log: int, able: Iterable[int], members: set[int], by: int) -> int | None:
    """The operation that is taken to have left an entry by the instant ``by``."""
    second: int | None = None
    for number in able:
        if gathered.operations[number].call > by:
            break
        left = entry_of(gathered.decoded[number][0])
        was_member, _ = MEMBERSHIP.get(left.kind, (True, None))
        if log != DIRECTORY and (left.author in members) != was_member:
            continue
        if left.kind not in (*MEMBERSHIP, *spec.MANAGE):
            return number
        second = number if second is None else second
    return second


def _told(gathered: Gathered, number: int) -> tuple[list[tuple[int, int]], bool]:
    """The lengths that an operation was told, each with its log, and whether it left the entry that made the first of
    them."""
    plain = gathered.plain.said[number]
    if plain is not None:
        return [(plain[1], plain[2])], plain[0] != LOOK
    command, reply = gathered.decoded[number]
    if reply is None:
        return [], False
    made = made_by(command, reply)
    if made is not None:
        return [made[:2]], True
    lengths = [(subject(command), reply.as_of)]
    if isinstance(reply, spec.Chats):
        lengths += [(item.chat_id, item.as_of) for item in reply.items]
    return lengths, False


def _seen(gathered: Gathered, gaps: dict[int, Log]) -> dict[int, _Seen]:
    """For each log with gaps: when it was certainly shorter than each length, and when it had certainly reached it."""
    seen = {k: _Seen([-LATE] * (log.length + 2), [LATE] * (log.length + 2)) for k, log in gaps.items()}
    for number, op in enumerate(gathered.operations):
        if op.ret is None:
            continue
        lengths, made = _told(gathered, number)
        is_exact = number not in gathered.first_use
        for log, length in lengths:
            if log not in seen:
                continue
            shorter, reached = seen[log]
            if op.ret < reached[length]:
                reached[length] = op.ret
            if is_exact:
                first = length if made else length + 1
                if op.call > shorter[first]:
                    shorter[first] = op.call
    for shorter, reached in seen.values():
        shorter[:] = accumulate(shorter, max)
        reached[:] = [*accumulate(reversed(reached), min)][::-1]
    return seen


def _with_unseen(gathered: Gathered, shown: Sequence[Place], unseen: Sequence[_Unseen]) -> list[Place]:
    """The chain with the unseen entries in their likely places."""
    rets = _returns(gathered)
    places = [(log, position) for _, log, position, _, _ in shown]
    rank = {place: n for n, place in enumerate(places)}
    # An entry comes after all entries whose operations had returned before its instant.
    at_slot: dict[int, list[_Unseen]] = defaultdict(list)
    slot_of: dict[tuple[int, int], int] = {}
    floors = _floors(gathered, rank, {one.log for one in unseen})
    end_of: dict[tuple[int, int], int] = {}  # the slot of the next entry of the same log that was shown
    for log, position, _ in sorted(unseen, reverse=True):
        after = (log, position + 1)
        end_of[log, position] = rank.get(after, end_of.get(after, len(places)))
    for one in sorted(unseen):
        gathered.tick()
        log, position, instant = one
        before = (log, position - 1)
        slot = max(slot_of.get(before, rank.get(before, -1) + 1), floors[log][position])
        end = end_of[log, position]
        for n in range(end - 1, slot - 1, -1):
            if rets.get(places[n], LATE) < instant:
                slot = n + 1
                break
        while slot < end and not _has_room(shown, slot, len(at_slot.get(slot, ()))):
            slot += 1
        slot_of[log, position] = slot
        at_slot[slot].append(one)
    chain: list[Place] = []
    for n in range(len(places) + 1):
        for log, position, _ in sorted(at_slot.get(n, ()), key=lambda u: (u[2], u[:2])):
            entry = gathered.logs[log].unseen[position]
            chain.append((0, log, position, entry.author, entry.kind))
        chain += shown[n : n + 1]
    return chain


def _floors(gathered: Gathered, rank: dict[tuple[int, int], int], gaps: set[int]) -> dict[int, list[int]]:
    """By log with gaps, and position: the slot that the chain had reached in lists of chats that do not show it yet."""
    floors = {log: [0] * (gathered.logs[log].length + 2) for log in gaps}
    for reply in _lists_of_chats(gathered):
        if not any(item.chat_id in floors for item in reply.items):
            continue
        seen = max(rank.get((item.chat_id, item.as_of), -1) + 1 for item in reply.items)
        for item in reply.items:
            floor = floors.get(item.chat_id)
            if floor is not None:
                floor[item.as_of + 1] = max(floor[item.as_of + 1], seen)
    return {log: list(accumulate(floor, max)) for log, floor in floors.items()}


def _has_room(chain: Sequence[Place], slot: int, taken: int) -> bool:
    """Whether one more id fits between the entries of the chain before and behind this slot."""
    if slot == len(chain):
        return True
    return chain[slot][0] - (chain[slot - 1][0] if slot else 0) > taken + 1


def _returns(gathered: Gathered) -> dict[tuple[int, int], int]:
    """By place: the return of the operation that was acknowledged with this entry."""
    rets: dict[tuple[int, int], int] = {}
    for number, op in enumerate(gathered.operations):
        lengths, made = _told(gathered, number)
        if made and op.ret is not None and op.ret < rets.get(lengths[0], LATE):
            rets[lengths[0]] = op.ret
    return rets
