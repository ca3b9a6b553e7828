"""The chain: all entries of all logs as one log, in the order of their ids, and one order of all operations.

Theory of operation
-------------------
Ids grow through the whole service, so the known entries of all chats and of the directory, in the order of their ids,
are one append-only log, the *chain*, in which the k-th entry has *rank* k. A length of one log is a window of ranks:
"the chat had n messages" says that the chain had come to the chat's n-th and not yet to its next. An operation that
speaks of several logs took effect at one instant and has the intersection of its windows. Therefore all chats together
are a log like any other:

* an operation that left an entry is the author of its rank;
* a reply that tells a length (``as_of``) is a *look* at that window; whatever else it says is checked by the replay. A
  repeated transaction that got its first answer again says only that the log had come that far;
* an actor that gets any answer but ``unknown-user`` looks at a chain with its creation in it, and an actor that gets
  that answer looks at a chain without it;
* a list of chats is true at the ranks at which the asker is a member of exactly these chats, and which lie in the
  window of the lengths in the list. If they form several ranges, the list is a ``Predicate``.

The order is that of ``linearizability.log``: an entry appears as early as calls allow, and a look meets the greatest
length in its window that was there before its call. Operations are numbered in the order of their calls, and the
number of a call serves as an instant: so one sweep along the chain, with integers alone, finds the order. Each look
keeps the entry behind its window from coming before its call; when the sweep comes to that call, the look may have to
wait for the first entry of its window. The sweep does not check whether all returns allow the order: the replay does.
If there is a ``Predicate``, which is rare, ``linearizability.log`` gets all claims and decides.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import accumulate, islice
from typing import TypeAlias

from harness.chat.oracle.commands import (
    BY_TYPE,
    DIRECTORY,
    MEMBERSHIP,
    About,
    Scope,
    changes_member,
    is_refused,
    is_reuse,
    made_by,
    subject,
)
from harness.chat.oracle.fast_path import LOOK, Place
from harness.chat.oracle.log_contents import Gathered
from linearizability import Operation
from linearizability.limits import ticking
from linearizability.log.claims import NO_BOUND, Append, Claims, Look, Predicate, Range
from linearizability.log.solver import Explained, decide
from linearizability.log.witness import order_of
from spec import chat as spec

NOBODY = -1


class Schedule:
    """The claims of the operations about a chain. Operations are numbered in the order of their calls.

    ``authors``     by rank, from 1: the operation that left the entry, or ``NOBODY``;
    ``looking``     the operations that left none, ascending; for each of them ``least`` and ``beyond``;
    ``predicates``  of the operations that met one of several windows, and are not among ``looking``.
    """

    def __init__(self, operations: Sequence[Operation], length: int) -> None:
        self.operations = operations
        self.authors = [NOBODY] * (length + 1)
        self.looking: list[int] = []
        self.least: list[int] = []
        self.beyond: list[int] = []
        self.predicates: list[Predicate] = []

    def look(self, number: int, least: int, beyond: int) -> None:
        """An operation met a length from ``least`` to below ``beyond``."""
        self.looking.append(number)
        self.least.append(least)
        self.beyond.append(min(beyond, len(self.authors)))

    def order(self) -> list[int] | None:
        """The operations in an order that no length contradicts; None if there is none, or none was found."""
        authors, looking = self.authors, self.looking
        if NOBODY in authors[1:]:
            return None
        if self.predicates:
            return self._decided()
        not_before = [*authors, len(self.operations)]  # behind the last entry comes none
        for number, beyond in zip(looking, self.beyond, strict=True):
            if number > not_before[beyond]:
                not_before[beyond] = number
        order: list[int] = []
        waiting: defaultdict[int, list[int]] = defaultdict(list)  # by the entry that has to come first
        done, count = 0, len(looking)
        for rank, next_call in enumerate(islice(accumulate(not_before, max), 1, None)):
            if rank:
                order.append(authors[rank])
            if rank in waiting:
                order += waiting[rank]
            while done < count and looking[done] <= next_call:
                least = self.least[done]
                (order if least <= rank else waiting[least]).append(looking[done])
                done += 1
        return order

    def _decided(self) -> list[int] | None:
        found = decide(self.claims())
        if not isinstance(found, Explained):
            return None
        number_of = {op.index: number for number, op in enumerate(self.operations)}
        return [number_of[op.index] for op in order_of(found)]

    def claims(self) -> Claims:
        """The same as claims of ``linearizability.log``."""
        operations = self.operations
        appends = [Append(operations[number], rank, rank) for rank, number in enumerate(self.authors)][1:]
        looks = [
            Look(operations[number], least, beyond - 1)
            for number, least, beyond in zip(self.looking, self.least, self.beyond, strict=True)
        ]
        return Claims(sorted(appends, key=lambda a: (a.op.call, a.op.index)), looks, self.predicates)


Move: TypeAlias = tuple[int, int, int, str]
"""The rank of an entry, its log, a user whose membership it changes, and its kind."""


class Chain:
    """All entries of all logs, in the order of their ids.

    ``ranks``  by log and position the rank; 0 before the first, and ``end`` behind the last;
    ``users``  by user the rank of its creation;
    ``moves``  the entries that change who is a member, in this order;
    ``used``   by the scope of a transaction that is used up, the rank that the chain had reached at its first use;
               filled when it is needed.
    """

    def __init__(self, gathered: Gathered, places: Sequence[Place]) -> None:
        self.gathered = gathered
        self.end = len(places) + 1
        self.ranks = ranks = {log: [0] for log in gathered.logs}
        self.moves: list[Move] = []
        for rank, (_, log, position, _, kind) in enumerate(places, 1):
            ranks[log].append(rank)
            if kind in MEMBERSHIP:
                entry = gathered.logs[log].entry(position) or gathered.logs[log].unseen[position]
                self.moves += [(rank, log, user, kind) for user in spec.moved_by(entry)]
        for of_log in ranks.values():
            of_log.append(self.end)
        self.used: dict[Scope, int] = {}
        users = self.ranks[DIRECTORY]
        self.users = {entry.message_id: users[p] for p, entry in gathered.logs[DIRECTORY].known.items()}

    def window(self, log: int, length: int) -> tuple[int, int]:
        """The least and the greatest rank at which a log had ``length`` entries."""
        ranks = self.ranks[log]
        until = ranks[length + 1]
        return ranks[length], NO_BOUND if until == self.end else until - 1


def schedule_of(chain: Chain, tick: Callable[[], None]) -> Schedule | None:
    """The schedule of the operations on the chain; None if one of them contradicts itself."""
    gathered, all_ranks = chain.gathered, chain.ranks
    schedule = Schedule(gathered.operations, chain.end - 1)
    authors, looking, least_of, beyond_of = schedule.authors, schedule.looking, schedule.least, schedule.beyond
    lists = _Lists(chain)
    for number, plain in enumerate(ticking(gathered.plain.said, tick)):
        if plain is None:
            if not _schedule(chain, lists, schedule, number):
                return None
            continue
        message_id, chat, length, _, _ = plain
        ranks = all_ranks[chat]
        if message_id == LOOK:
            looking.append(number)
            least_of.append(ranks[length])
            beyond_of.append(ranks[length + 1])
        else:
            authors[ranks[length]] = number
    return schedule


def _schedule(chain: Chain, lists: _Lists, schedule: Schedule, number: int) -> bool:
    """Add one operation of any kind. Returns whether it does not contradict itself."""
    gathered = chain.gathered
    place = gathered.bound.get(number)
    if place is not None:
        schedule.authors[chain.ranks[place[0]][place[1]]] = number
        return True
    command, reply = gathered.decoded[number]
    is_first = gathered.first_use.get(number)
    if reply is None:
        answer = _first_answer(chain, lists, number) if is_first else None
        if answer is not None:
            schedule.look(number, answer[0], answer[1] + 1)
        return True
    if is_first is not None and (made := made_by(command, reply)) is not None:  # by the first use
        schedule.look(number, chain.ranks[made[0]][made[1]], NO_BOUND)
        return True
    least, most = chain.window(subject(command), reply.as_of)
    actor = getattr(command, "actor", None)
    if actor is not None:
        created = chain.users.get(actor)
        if is_refused(reply, "unknown-user"):
            if created is not None and created <= most:
                most = created - 1
        elif created is not None and created > least:
            least = created
    if is_first is False:
        if is_reuse(reply):
            scope = spec.scope_of(command)  # type: ignore[arg-type]
            if scope not in chain.used:
                chain.used[scope] = _used_up(chain, lists, number)
            least = max(least, chain.used[scope])
        else:
            most = NO_BOUND
    if isinstance(reply, spec.Chats):
        ranges = lists.ranges(command.actor, reply, least, most)  # type: ignore[union-attr]
        if len(ranges) > 1:
            op = gathered.operations[number]
            schedule.predicates.append(Predicate(op, "the asker was a member of these chats", tuple(ranges)))
            return True
        least, most = ranges[0] if ranges else (1, 0)
    if least <= most:
        schedule.look(number, least, most + 1)
    return least <= most


def _uses(chain: Chain, number: int) -> Sequence[int]:
    command = chain.gathered.decoded[number][0]
    assert isinstance(command, spec.Write)
    return chain.gathered.asked_again.get(spec.scope_of(command), ())


def _first_answer(chain: Chain, lists: _Lists, number: int) -> tuple[int, int] | None:
    """The window of an operation of unknown outcome, if other uses of its transaction tell how it was answered."""
    gathered = chain.gathered
    least, most = 0, NO_BOUND
    for other in _uses(chain, number):
        command, reply = gathered.decoded[other]
        if isinstance(reply, spec.Rejected | spec.Unchanged):
            window = chain.window(subject(command), reply.as_of)
            if not is_reuse(reply):
                return window
            most = min(most, window[1])
    if most == NO_BOUND and not _is_spent(gathered, number):
        return None
    least, most = lists.refused(gathered.decoded[number][0], most)
    return (least, most) if least <= most else None


def _is_spent(gathered: Gathered, number: int) -> bool:
    command = gathered.decoded[number][0]
    assert isinstance(command, spec.Write)
    return gathered.spent.get(spec.scope_of(command)) == number


def _used_up(chain: Chain, lists: _Lists, number: int) -> int:
    """The rank that the chain had reached when the transaction of an operation was used for the first time."""
    gathered = chain.gathered
    for other in _uses(chain, number):
        if other in gathered.bound:
            log, position = gathered.bound[other]
            return chain.ranks[log][position]
        if gathered.first_use[other] and gathered.decoded[other][1] is None:
            answer = _first_answer(chain, lists, other)
            return 0 if answer is None else answer[0]
    for other in _uses(chain, number):
        command, reply = gathered.decoded[other]
        if reply is not None and not is_reuse(reply):
            return chain.window(subject(command), reply.as_of)[0]
    return 0


class _Lists:
    """The chats of which each user was a member, by rank; computed at the first use."""

    def __init__(self, chain: Chain) -> None:
        self._chain = chain
        self._is_ready = False
        self._since: dict[int, list[int]] = {}  # user -> ranks at which this changed
        self._chats: dict[int, list[frozenset[int]]] = {}  # user -> the chats from each of these ranks on

    def _prepare(self) -> None:
        self._is_ready = True
        for rank, log, user, kind in self._chain.moves:
            chats = self._chats.setdefault(user, [frozenset()])
            self._since.setdefault(user, [0]).append(rank)
            chats.append(chats[-1] | {log} if MEMBERSHIP[kind][1] else chats[-1] - {log})

    def ranges(self, actor: int, reply: spec.Chats, least: int, most: int) -> list[Range]:
        """The ranks between ``least`` and ``most`` at which a list of chats is true of their lengths and the actor."""
        if not self._is_ready:
            self._prepare()
        all_ranks = self._chain.ranks
        for chat, _, length, *_ in reply.items:
            ranks = all_ranks[chat]
            if ranks[length] > least:
                least = ranks[length]
            if ranks[length + 1] <= most:
                most = ranks[length + 1] - 1
        since, chats = self._since.get(actor, [0]), self._chats.get(actor, [frozenset()])
        at = bisect_right(since, least) - 1
        if at + 1 == len(since) or since[at + 1] > most:
            return [Range(least, most)]  # the actor's chats do not change here; the replay compares them with the list
        listed = frozenset([item.chat_id for item in reply.items])
        found: list[Range] = []
        while at < len(since) and since[at] <= most:
            until = since[at + 1] - 1 if at + 1 < len(since) else NO_BOUND
            if chats[at] == listed and max(least, since[at]) <= min(most, until):
                found.append(Range(max(least, since[at]), min(most, until)))
            at += 1
        return found

    def refused(self, command: spec.Command, most: int) -> tuple[int, int]:
        """The last ranks up to ``most`` at which a command on a chat leaves no entry; if there are none, 1 and 0."""
        if not self._is_ready:
            self._prepare()
        if BY_TYPE[type(command)].about is not About.CHAT:
            return 1, 0
        actor, chat = command.actor, command.chat_id  # type: ignore[union-attr]
        since, chats = self._since.get(actor, [0]), self._chats.get(actor, [frozenset()])
        for at in range(bisect_right(since, most) - 1, -1, -1):
            if (chat in chats[at]) == changes_member(command, True):
                return since[at], most
            most = since[at] - 1
        return 1, 0
