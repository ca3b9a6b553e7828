"""Merges all logs into one *global log* in id order, and assigns an author to every entry.

Theory of operation
-------------------
Ids increase across the whole service, so the entries of all chats and the directory form one append-only log. The k-th
entry of that log has *rank* k. Where the evidence leaves a choice, this module guesses. The replay in ``total_order``
verifies the result, and after a wrong guess the exact search decides.

*Repeated transactions.* A transaction is applied once, by its first use that takes effect. Uses with the same request
differ only in their intervals, so the one that was called first is taken: it can take effect whenever a later one can.

*Holes.* A position that no reply shows was written by an operation of unknown outcome. The holes of a log are filled in
order, each by the earliest operation that was called in time and that the membership so far allows; joins, leaves and
role changes come last. The entry gets the earliest possible instant: not before its call, nor before the last call that
saw a shorter log. In the global log it goes between its neighbors, after everything that had certainly happened by that
instant, after the entries in any chat list that does not show it yet, and where the ids leave room for it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from harness.chat.oracle.claims import NO_CLAIM
from harness.chat.oracle.commands import DIRECTORY, MEMBERSHIP, Target, entry_of, is_reuse, log_of
from harness.chat.oracle.evidence import READ, EntryHeader, Evidence, Location, ObservedLog, content
from harness.chat.oracle.history_records import Call
from linearizability.log.claims import NO_BOUND
from spec import chat as spec


class _Guess(NamedTuple):
    """A log position that no reply shows, and the earliest instant at which its entry can have been written."""

    log: int
    position: int
    instant: int


class GlobalLog:
    """All entries of all logs in id order, with their authors. Call ``build`` before reading the attributes."""

    def __init__(self, evidence: Evidence) -> None:
        self.evidence = evidence
        self.authors: dict[Call, Location] = dict(evidence.bound)  # the entry that each decoded operation wrote
        self.retries: set[Call] = set()  # uses of a repeated transaction other than the first
        self.consumers: set[Call] = set()  # first uses of unknown outcome that only ``transaction-reused`` proves
        self.ranks: dict[int, list[int]] = {}  # by log and position; 0 before the first, ``end`` after the last
        self.end = 1
        self.users: dict[int, int] = {}  # user -> rank of its creation
        self.moves: list[tuple[int, int, int, str]] = []  # membership changes: rank, chat, user, message kind
        self._fillers: list[Call] = []  # first uses of unknown outcome that have no entry or reply yet, in call order
        self._guessed: dict[Location, spec.Message] = {}

    def build(self) -> bool:
        """Decide which operation wrote each entry, and number the entries. Return False if no choice is plausible."""
        headers = self._headers() if self._assign_authors() and self._assign_creations() else None
        if headers is None:
            return False
        logs = self.evidence.logs
        self.end = len(headers) + 1
        self.ranks = ranks = {log: [0] for log in logs}
        for rank, (_, log, position, _, kind) in enumerate(headers, 1):
            ranks[log].append(rank)
            if kind in MEMBERSHIP:
                entry = logs[log].entry(position) or self._guessed[log, position]
                self.moves += [(rank, log, user, kind) for user in spec.affected_members(entry)]
        for of_log in ranks.values():
            of_log.append(self.end)
        self.users = {entry.message_id: ranks[DIRECTORY][p] for p, entry in logs[DIRECTORY].known.items()}
        return True

    def window(self, log: int, length: int) -> tuple[int, int]:
        """Return the lowest and highest length of the global log at which ``log`` had exactly ``length`` entries."""
        ranks = self.ranks[log]
        until = ranks[length + 1]
        return ranks[length], NO_BOUND if until == self.end else until - 1

    # --- authors -----------------------------------------------------------------------------------------------

    def _assign_authors(self) -> bool:
        evidence = self.evidence
        for call, claims in evidence.claims.items():
            log, claim = next(iter(claims.items()), (DIRECTORY, NO_CLAIM))
            if claim.entries:
                self.authors[call] = (log, claim.least)
        answered: set[Call] = set()  # first uses whose reply a retry received
        for uses in evidence.scopes.values():
            if len(uses) > 1 and not self._choose_first_use(uses, answered):
                return False
        settled = self.retries | answered
        self._fillers = [call for call in evidence.unanswered if call not in self.authors and call not in settled]
        return True

    def _choose_first_use(self, uses: Sequence[Call], answered: set[Call]) -> bool:
        """Decide which of the requests that share a transaction id took effect first. Return False if none can have."""
        written = self.evidence.written.get(uses[0].scope, ())
        stored = [call for call in uses if call.reply is not None and not is_reuse(call.reply)]
        rejected = {call.request for call in uses if call.reply is not None}
        if written:
            same = [call for call in uses if content(entry_of(call.command)) == content(written[0][1])]
        elif stored:
            same = [call for call in uses if call.request == stored[0].request]
            answered.add(same[0])
        else:
            same = [call for call in uses if call.request not in rejected][:1]
            self.consumers.update(same if rejected else ())
        if not same or len(written) > 1:
            return False
        for call in uses:
            self.authors.pop(call, None)
        self.retries |= set(uses) - {same[0]}
        if written:
            self.authors[same[0]] = (written[0][0], written[0][1].seq)
        return set(stored) <= set(same)

    def _assign_creations(self) -> bool:
        """For each chat whose first message no reply shows, choose a ``create_chat`` of unknown outcome as its writer.
        That message has the id of the chat. Return False if there are too few such calls."""
        logs = self.evidence.logs
        headless = sorted(key for key, log in logs.items() if key != DIRECTORY and log.length and log.entry(1) is None)
        if not headless:
            return True
        names = {item.chat_id: item.name for reply in self._chat_lists() for item in reply.items}
        creators = [call for call in self._fillers if call.target is Target.NEW_CHAT]
        for chat in headless:
            if not creators:
                return False
            named = (call for call in creators if names.get(chat) in (None, entry_of(call.command).text))
            creator = next(named, creators[0])  # the chat may have been renamed
            creators.remove(creator)
            self._fillers.remove(creator)
            self.evidence.add_entry(logs[chat], entry_of(creator.command, 1, chat))
            self.authors[creator] = (chat, 1)
        return True

    def _chat_lists(self) -> Iterator[spec.Chats]:
        return (call.reply for call in self.evidence.calls if isinstance(call.reply, spec.Chats))

    # --- holes -------------------------------------------------------------------------------------------------

    def _headers(self) -> list[EntryHeader] | None:
        """Summarize each entry in id order. Return None if an unobserved entry cannot be attributed to any request."""
        logs = self.evidence.logs
        shown = sorted(self.evidence.headers)
        missing = sum(log.length for log in logs.values()) - len(shown)
        if missing == 0:
            return shown
        if missing > len(self._fillers):
            return None
        counts = Counter([log for _, log, _, _, _ in shown])
        incomplete = {key: log for key, log in logs.items() if counts[key] < log.length}
        timing = _Timing(self.evidence, incomplete)
        guesses = self._fill(incomplete, timing)
        return None if guesses is None else self._insert(shown, guesses, timing)

    def _fill(self, incomplete: dict[int, ObservedLog], timing: _Timing) -> list[_Guess] | None:
        """Guess the writer and write time of each entry that no reply shows. Return None if no write fits an entry."""
        candidates: dict[int, list[Call]] = {key: [] for key in incomplete}
        for call in self._fillers:
            if call.target is not Target.NEW_CHAT:
                candidates.get(log_of(call.command), []).append(call)
        guesses: list[_Guess] = []
        for key, log in incomplete.items():
            members: set[int] = set()
            instant = -NO_BOUND
            for position in range(1, log.length + 1):
                entry = log.entry(position)
                if entry is None:
                    self.evidence.tick()
                    filler = _choose_filler(key, candidates[key], members, timing.not_after[key][position])
                    if filler is None:
                        return None
                    candidates[key].remove(filler)
                    self.authors[filler] = (key, position)
                    instant = max(instant, filler.operation.call, timing.not_before[key][position])
                    guesses.append(_Guess(key, position, instant))
                    entry = self._guessed[key, position] = entry_of(filler.command, position, 0)
                if entry.kind in MEMBERSHIP:
                    (members.update if MEMBERSHIP[entry.kind][1] else members.difference_update)(
                        spec.affected_members(entry)
                    )
        return guesses

    def _insert(self, shown: Sequence[EntryHeader], guesses: Sequence[_Guess], timing: _Timing) -> list[EntryHeader]:
        """Return the ordered entries ``shown``, merged with the guessed entries that no reply shows. Each guess is
        assigned a slot, where slot n is the gap before ``shown[n]``."""
        locations = [(log, position) for _, log, position, _, _ in shown]
        index = {location: n for n, location in enumerate(locations)}
        at_slot: dict[int, list[_Guess]] = defaultdict(list)
        slot_of: dict[Location, int] = {}
        floors = self._floors(index, {guess.log for guess in guesses})
        end_of: dict[Location, int] = {}  # the slot of the next shown entry of the same log
        for log, position, _ in sorted(guesses, reverse=True):
            after = (log, position + 1)
            end_of[log, position] = index.get(after, end_of.get(after, len(shown)))
        for guess in sorted(guesses):
            self.evidence.tick()
            log, position, instant = guess
            before = (log, position - 1)
            slot = max(slot_of.get(before, index.get(before, -1) + 1), floors[log][position])
            end = end_of[log, position]
            for n in range(end - 1, slot - 1, -1):
                if timing.acknowledged.get(locations[n], NO_BOUND) < instant:
                    slot = n + 1
                    break
            while slot < end and shown[slot][0] - (shown[slot - 1][0] if slot else 0) <= len(at_slot.get(slot, ())) + 1:
                slot += 1  # no unused id is left in this slot
            slot_of[log, position] = slot
            at_slot[slot].append(guess)
        headers: list[EntryHeader] = []
        for n in range(len(shown) + 1):
            for log, position, _ in sorted(at_slot.get(n, ()), key=lambda guess: (guess.instant, guess[:2])):
                entry = self._guessed[log, position]
                headers.append((0, log, position, entry.author, entry.kind))
            headers += shown[n : n + 1]
        return headers

    def _floors(self, index: dict[Location, int], logs: set[int]) -> dict[int, list[int]]:
        """Return, for each position of ``logs``, the lowest index in the merged log at which its entry can go. If a
        user's chat list does not include an entry yet, that entry must follow all entries that the list includes."""
        floors = {log: [0] * (self.evidence.logs[log].length + 2) for log in logs}
        for reply in self._chat_lists():
            if not any(item.chat_id in floors for item in reply.items):
                continue
            seen = max(index.get((item.chat_id, item.as_of), -1) + 1 for item in reply.items)
            for item in reply.items:
                floor = floors.get(item.chat_id)
                if floor is not None:
                    floor[item.as_of + 1] = max(floor[item.as_of + 1], seen)
        return {log: list(accumulate(floor, max)) for log, floor in floors.items()}


class _Timing:
    """Bounds on when each position of the given logs was written, and when each entry was first acknowledged."""

    def __init__(self, evidence: Evidence, logs: dict[int, ObservedLog]) -> None:
        self.not_before = {key: [-NO_BOUND] * (log.length + 2) for key, log in logs.items()}
        self.not_after = {key: [NO_BOUND] * (log.length + 2) for key, log in logs.items()}
        self.acknowledged: dict[Location, int] = {}
        for op, raw in zip(evidence.operations, evidence.raw, strict=True):
            if raw is not None and op.ret is not None:
                is_write = raw[0] != READ
                self._add(raw[1], raw[2], raw[2] - is_write, is_write, op.call, op.ret)
        for call, claims in evidence.claims.items():
            op = call.operation
            if op.ret is not None:
                for log, claim in claims.items():
                    if claim.entries or log in logs:
                        self._add(log, claim.least, claim.most, bool(claim.entries), op.call, op.ret)
        for key in logs:
            self.not_before[key] = list(accumulate(self.not_before[key], max))
            self.not_after[key] = list(accumulate(reversed(self.not_after[key]), min))[::-1]

    def _add(self, log: int, least: int, most: int | None, is_write: bool, call: int, ret: int) -> None:
        if is_write and ret < self.acknowledged.get((log, least), NO_BOUND):
            self.acknowledged[log, least] = ret
        if log in self.not_after:
            if ret < self.not_after[log][least]:
                self.not_after[log][least] = ret
            if most is not None and call > self.not_before[log][most + 1]:
                self.not_before[log][most + 1] = call


def _choose_filler(log: int, candidates: Iterable[Call], members: set[int], deadline: int) -> Call | None:
    """Return the write most likely to have added, by ``deadline``, a log entry that no reply shows; or None."""
    fallback: Call | None = None
    for call in candidates:
        if call.operation.call > deadline:
            break
        entry = entry_of(call.command)
        was_member, _ = MEMBERSHIP.get(entry.kind, (True, None))
        if log != DIRECTORY and (entry.author in members) != was_member:
            continue
        if entry.kind not in (*MEMBERSHIP, *spec.MANAGE):
            return call
        fallback = fallback or call
    return fallback
