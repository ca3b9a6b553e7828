"""Collects what the replies of a history show about its logs: their entries, and their lengths.

This knows no rule of the chat. It only reads the ids and positions in replies, which propose an order (``requests``)
and name a violation (``conflicts``).
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from functools import cached_property
from itertools import accumulate
from typing import NamedTuple, TypeAlias

from linearizability import Operation
from linearizability.limits import ticking
from telegraft.harness.chat.oracle.commands import (
    BY_TYPE,
    CLOSED,
    DIRECTORY,
    FIRST_RULES,
    TODAYS_RULES,
    Scope,
    acknowledged_entry,
    changed_before_v10,
    is_rejected,
    is_removal,
    log_of,
    scope_of_entry,
)
from telegraft.harness.chat.oracle.history_records import OPEN_DIRECTORY, Call, Decoder
from telegraft.spec import chat as spec

Lengths: TypeAlias = tuple[tuple[int, int], ...]
"""Pairs of a log and its length."""

Place: TypeAlias = tuple[int, int]
"""A log and a position in it. A log's length is also the position of its last entry."""

NO_POSITION = 0
"""The position of a user whom only a lookup shows, or whose directory other clients change too."""


class Sighting(NamedTuple):
    """An entry of a log, as the reply to ``call`` shows it.

    ``Posted(seq=3, message_id=40, as_of=3)`` from chat 20 shows that its position 3 has the id 40. A read of that
    message shows the same, and also its content.
    """

    log: int
    seq: int
    entry_id: int
    scope: Scope | None  # of the transaction that wrote it, if the reply names one
    call: Call
    message: spec.Message | None = None  # if it was read


class Evidence:
    """The calls of a history in call order, and the first sighting of each entry, preferring its acknowledgment."""

    def __init__(
        self, operations: Sequence[Operation], tick: Callable[[], None], *, counts_users: bool | None = None
    ) -> None:
        """Raise ``HistoryError`` for a malformed operation. ``counts_users`` overrides what the history declares."""
        self.tick = tick
        self.calls = list(map(Decoder().call, ticking(operations, tick)))

        lookups = (call.operation for call in self.calls if type(call.command) is spec.FindUser)
        openings = [op for op in lookups if op.input[1].get(OPEN_DIRECTORY)]
        self.opened_ns = min((op.call for op in openings), default=math.inf)
        self.oldest_rules, self.newest_rules = max(
            map(_rules_declared_by, openings), default=(FIRST_RULES, TODAYS_RULES)
        )

        commands = [call.command for call in self.calls]
        private_chats = {command.chat_id for command in commands if type(command) is spec.MakePrivate}
        leaves = (command for command in commands if type(command) is spec.Leave)
        self._private_leaves = {(leave.chat_id, leave.actor) for leave in leaves if leave.chat_id in private_chats}
        self._inviters = {(command.chat_id, command.actor) for command in commands if type(command) is spec.Invite}

        self.is_relaxed = False  # whether its requests take the steps of ``relaxation``
        self.upgraded_ns: Mapping[int, float] = {}  # if so, by when each version of the rules had begun

        self.counted_until_ns = self.opened_ns  # until then, the directory has only the history's users
        if counts_users is not None:
            self.counted_until_ns = math.inf if counts_users else -math.inf
        self.counts_users = self.counted_until_ns == math.inf

        self.transactions: dict[Scope, list[Call]] = {}
        self.sightings: list[Sighting] = []  # all that differ
        self.by_position: dict[int, dict[int, Sighting]] = defaultdict(dict)
        self.by_id: dict[int, Sighting] = {}
        self.lengths: dict[Call, Lengths] = {}  # what each certain reply reports; each is a lower bound

        for call in ticking(self.calls, tick):
            self._add_call(call)
        self._add_pages()
        self._add_listed()
        self.ids = sorted(self.by_id)

    def depends_on_rules(self, command: spec.Command) -> bool:
        """Return whether the versions of the rules that the history allows differ in what they do with a command."""
        return self.oldest_rules < self.newest_rules and bool(self.rules_that_differ(command))

    def rules_that_differ(self, command: spec.Command) -> list[int]:
        """Return the earlier versions that the history allows, after which the rule for a command may have changed."""
        versions = []
        if is_removal(command) and (command.chat_id, command.user_id) in self._inviters:
            versions.append(spec.RULES_V10)
        if type(command) is spec.Join and (command.chat_id, command.actor) in self._private_leaves:
            versions.append(spec.RULES_V7)
        if type(command) is spec.CreateUser and spec.notifies_everyone(command.username):
            versions.append(spec.RULES_V7)
        if changed_before_v10(command):
            versions += [spec.RULES_V6, FIRST_RULES]
        return [rules for rules in versions if self.oldest_rules <= rules < self.newest_rules]

    def next_id(self, last_id: int) -> float:
        """Return the least id after ``last_id`` that a reply shows, or infinity."""
        place = bisect_right(self.ids, last_id)
        return self.ids[place] if place < len(self.ids) else math.inf

    @cached_property
    def targets(self) -> set[tuple[int, int]]:
        """The chats and positions of the messages that some request is about."""
        commands = (call.command for call in self.calls)
        return {(command.chat_id, command.seq) for command in commands if isinstance(command, spec.SendAbout)}

    def first_call(self, call: Call) -> Call:
        """Return the first call of the same transaction, whose response a retry may repeat."""
        return call if call.is_query else self.transactions[call.scope][0]

    def may_expire(self, calls: Sequence[Call]) -> bool:
        """Return whether enough log time may have passed during these calls for a stored response to expire."""
        if not self.ids or not is_beyond_retention(self.ids[0] >> spec.TIME_SHIFT, self.ids[-1]):
            return False

        # A leader whose clock is a day ahead assigns ids that look a day later. But one write advances log time by
        # only one step, so enough writes must also overlap the calls.
        began_ns = calls[0].operation.call
        ended_ns = max(call.end_ns for call in calls)
        starts, ends = self._write_times
        writes = bisect_right(starts, ended_ns) - bisect_left(ends, began_ns)
        return writes * spec.LOG_TIME_STEP_MS > spec.RETENTION_MS

    def may_be_repeated(self, lost: Call, entry_id: int) -> bool:
        """Return whether a retry with this id may have come after the stored response of a lost call expired."""
        if not self.ids or not is_beyond_retention(self.ids[0] >> spec.TIME_SHIFT, entry_id):
            return False

        # No reply tells when the lost call stored its response. It was after every id that existed when it began.
        existing = bisect_left(self._shown_by_ns, lost.operation.call)
        newest_id = self.ids[max(existing - 1, 0)]
        return is_beyond_retention(newest_id >> spec.TIME_SHIFT, entry_id)

    @cached_property
    def _shown_by_ns(self) -> list[int]:
        """For each id, a time at which it or a later one existed."""
        return list(accumulate((self.by_id[entry_id].call.end_ns for entry_id in reversed(self.ids)), min))[::-1]

    @cached_property
    def _write_times(self) -> tuple[list[int], list[int]]:
        writes = [call for call in self.calls if not call.is_query]
        return [call.operation.call for call in writes], sorted(call.end_ns for call in writes)

    def _add_call(self, call: Call) -> None:
        scope = None
        if not call.is_query:
            scope = call.scope
            self.transactions.setdefault(scope, []).append(call)

        reply = call.reply
        if reply is None or not call.is_certain:
            return
        if type(reply) is not spec.Rejected and type(reply) not in BY_TYPE[type(call.command)].replies:
            return  # its numbers have no meaning

        entry = acknowledged_entry(call.command, reply)
        if entry is None:
            self.lengths[call] = self._reported_lengths(call, reply)
        elif entry.log == DIRECTORY and not self.counts_users:
            self._add(Sighting(DIRECTORY, NO_POSITION, entry.message_id, scope, call))
        else:
            self.lengths[call] = ((entry.log, entry.seq),)
            self._add(Sighting(*entry, scope, call))

    def relaxed(self, upgraded_ns: Mapping[int, float]) -> Evidence:
        other = copy(self)
        other.is_relaxed = True
        other.upgraded_ns = upgraded_ns
        return other

    def _reported_lengths(self, call: Call, reply: spec.Reply) -> Lengths:
        if is_rejected(reply, CLOSED):
            return ()

        is_own = self.counts_users or not reports_user_count(call.command, reply)
        own = ((log_of(call.command), reply.as_of),) if is_own else ()
        if type(reply) is spec.Chats:
            return (*own, *[(item.chat_id, item.as_of) for item in reply.items])
        return own

    def _add_pages(self) -> None:
        seen: dict[int, set[int]] = defaultdict(set)  # the decoder shares equal messages
        for call in ticking(self.calls, self.tick):
            if type(call.reply) is not spec.Messages or call not in self.lengths:
                continue

            log = log_of(call.command)
            known = seen[log]
            for message in call.reply.items:
                if id(message) not in known:
                    known.add(id(message))
                    self._add(Sighting(log, message.seq, message.message_id, self._scope(log, message), call, message))

    def _scope(self, log: int, message: spec.Message) -> Scope | None:
        is_part_of_ban = message.kind == "remove" and not message.txn_id
        return None if is_part_of_ban else scope_of_entry(log, message)

    def _add_listed(self) -> None:
        """Add the users and chats of which only the id is known. A chat's first message has that id too."""
        for call, lengths in ticking(list(self.lengths.items()), self.tick):
            for user in call.reply.items if type(call.reply) is spec.Users else ():
                if user.user_id not in self.by_id:
                    self._add(Sighting(DIRECTORY, NO_POSITION, user.user_id, None, call))

            found = ((call.reply.chat_id, 1),) if type(call.reply) is spec.ChatFound else lengths
            for log, length in found:
                if length and log != DIRECTORY and 1 not in self.by_position[log]:
                    self._add(Sighting(log, 1, log, None, call))

    def _add(self, sighting: Sighting) -> None:
        """Keep a sighting, unless it repeats one. Those that contradict each other are all kept, for ``conflicts``."""
        log, seq, entry_id, scope, _, _ = sighting
        known = self.by_id.setdefault(entry_id, sighting)
        if known is not sighting and (known.log, known.seq, known.scope) == (log, seq, scope):
            return

        self.sightings.append(sighting)
        if seq != NO_POSITION:
            self.by_position[log].setdefault(seq, sighting)


def reports_user_count(command: spec.Command, reply: spec.Reply) -> bool:
    """Return whether a reply's ``as_of`` is the number of users."""
    return log_of(command) == DIRECTORY and type(reply) is not spec.ChatCreated and not is_rejected(reply, CLOSED)


def reports_whole_length(call: Call) -> bool:
    """Return whether the lengths in a reply are exact. A caller who may not read a chat is told less."""
    return not call.is_no_op or log_of(call.command) == DIRECTORY


def is_beyond_retention(since_ms: int, entry_id: int) -> bool:
    return (entry_id >> spec.TIME_SHIFT) - since_ms > spec.RETENTION_MS


def _rules_declared_by(opening: Operation) -> tuple[int, int]:
    """Return the oldest and the newest rules that a lookup with ``OPEN_DIRECTORY`` allows."""
    declared = opening.input[1][OPEN_DIRECTORY]
    if declared in (spec.RULES_V10, TODAYS_RULES):
        return declared, declared
    return spec.RULES_V7, spec.RULES_V10
