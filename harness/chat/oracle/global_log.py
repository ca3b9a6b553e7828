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
from harness.chat.oracle.commands import BY_A_MEMBER, DIRECTORY, MEMBERSHIP, Target, entry_of, is_reuse, log_of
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
        if not self._assign_authors() or not self._assign_creations():
            return False
        headers = self._headers()
        if headers is None:
            return False

        logs = self.evidence.logs
        ranks = {log: [0] for log in logs}
        for rank, (_, log, position, _, kind) in enumerate(headers, 1):
            ranks[log].append(rank)
            if kind in MEMBERSHIP:
                entry = logs[log].entry(position) or self._guessed[log, position]
                self.moves += [(rank, log, user, kind) for user in spec.affected_members(entry)]

        self.end = len(headers) + 1
        for ranks_of_log in ranks.values():
            ranks_of_log.append(self.end)
        self.ranks = ranks
        self.users = {entry.message_id: ranks[DIRECTORY][position] for position, entry in logs[DIRECTORY].known.items()}
        return True

    def window(self, log: int, length: int) -> tuple[int, int]:
        """Return the lowest and highest length of the global log at which ``log`` had exactly ``length`` entries."""
        ranks = self.ranks[log]
        next_rank = ranks[length + 1]
        if next_rank == self.end:
            return ranks[length], NO_BOUND
        return ranks[length], next_rank - 1

    # --- authors -----------------------------------------------------------------------------------------------

    def _assign_authors(self) -> bool:
        """Decide which operation wrote each observed entry, and collect the writes that may have added the others.

        Return False if the replies to a retried transaction fit no choice of its first attempt.
        """
        evidence = self.evidence
        for call, claims in evidence.claims.items():
            # A write's entry is in its first claim.
            log, claim = next(iter(claims.items()), (DIRECTORY, NO_CLAIM))
            if claim.entries:
                self.authors[call] = (log, claim.least)

        answered: set[Call] = set()  # first attempts that wrote nothing, and whose response is known
        for uses in evidence.scopes.values():
            if len(uses) > 1 and not self._choose_first_use(uses, answered):
                return False

        settled = self.retries | answered
        self._fillers = [call for call in evidence.unanswered if call not in self.authors and call not in settled]
        return True

    def _choose_first_use(self, uses: Sequence[Call], answered: set[Call]) -> bool:
        """Decide which of the requests that share a transaction id took effect first. Return False if none can have.

        If that request wrote no entry but its response is known, add it to ``answered``.
        """
        written = self.evidence.written.get(uses[0].scope, ())
        if len(written) > 1:  # the transaction was applied twice
            return False

        got_stored_response = [call for call in uses if call.reply is not None and not is_reuse(call.reply)]
        if written:
            # The first use wrote the entry.
            candidates = [call for call in uses if content(entry_of(call.command)) == content(written[0].entry)]
        elif got_stored_response:
            # Only the first use and identical requests get the stored response.
            candidates = [call for call in uses if call.request == got_stored_response[0].request]
            answered.add(candidates[0])
        else:
            # Every reply is ``transaction-reused``, so the first use was a different, unanswered request.
            rejected = {call.request for call in uses if call.reply is not None}
            candidates = [call for call in uses if call.request not in rejected]
            if rejected:
                self.consumers.update(candidates[:1])
        if not candidates:
            return False

        self._set_first_use(candidates[0], uses)
        return set(got_stored_response) <= set(candidates)  # different requests cannot share a response

    def _set_first_use(self, first: Call, uses: Sequence[Call]) -> None:
        """Mark ``first`` as the writer of its transaction's entry, if any, and the rest of ``uses`` as retries."""
        for call in uses:
            self.authors.pop(call, None)
        for log, entry in self.evidence.written.get(first.scope, ()):
            self.authors[first] = (log, entry.seq)
        self.retries |= set(uses) - {first}

    def _assign_creations(self) -> bool:
        """Guess which request of unknown outcome created each chat whose first message no reply shows.

        Add those messages to the evidence. Return False if there are more such chats than requests.
        """
        logs = self.evidence.logs
        chats = sorted(key for key, log in logs.items() if key != DIRECTORY and log.length)
        without_creation = [chat for chat in chats if logs[chat].entry(1) is None]
        if not without_creation:
            return True

        names = {item.chat_id: item.name for reply in self._chat_lists() for item in reply.items}
        creators = [call for call in self._fillers if call.target is Target.NEW_CHAT]
        for chat in without_creation:
            if not creators:
                return False

            # Prefer a request with the name that chat lists show. There may be none, if the chat was renamed.
            named = (call for call in creators if names.get(chat) in (None, entry_of(call.command).text))
            creator = next(named, creators[0])

            creators.remove(creator)
            self._fillers.remove(creator)
            self.evidence.add_entry(logs[chat], entry_of(creator.command, seq=1, message_id=chat))
            self.authors[creator] = (chat, 1)
        return True

    def _chat_lists(self) -> Iterator[spec.Chats]:
        return (call.reply for call in self.evidence.calls if isinstance(call.reply, spec.Chats))

    # --- holes -------------------------------------------------------------------------------------------------

    def _headers(self) -> list[EntryHeader] | None:
        """Return the headers of the entries of all logs in id order, guessing the entries that no reply shows.

        Return None if no request can have written one of those entries.
        """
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
        guesses = self._guess_unobserved_entries(incomplete, timing)
        if guesses is None:
            return None
        return self._insert(shown, self._assign_slots(shown, guesses, timing))

    def _guess_unobserved_entries(self, incomplete: dict[int, ObservedLog], timing: _Timing) -> list[_Guess] | None:
        """Guess the writer and write time of each entry that no reply shows. Return None if no write fits an entry."""
        candidates: dict[int, list[Call]] = {key: [] for key in incomplete}
        for call in self._fillers:
            key = log_of(call.command)
            if call.target is not Target.NEW_CHAT and key in candidates:
                candidates[key].append(call)

        guesses: list[_Guess] = []
        for key, log in incomplete.items():
            members: set[int] = set()
            instant = -NO_BOUND
            for position in range(1, log.length + 1):
                entry = log.entry(position)
                if entry is None:
                    self.evidence.tick()
                    writer = _likeliest_writer(key, candidates[key], members, timing.not_after[key][position])
                    if writer is None:
                        return None

                    candidates[key].remove(writer)
                    self.authors[writer] = (key, position)
                    instant = max(instant, writer.operation.call, timing.not_before[key][position])
                    guesses.append(_Guess(key, position, instant))
                    entry = entry_of(writer.command, position, message_id=0)
                    self._guessed[key, position] = entry

                # Track the members, because they determine who can have written the next unobserved entry.
                if entry.kind not in MEMBERSHIP:
                    continue
                if MEMBERSHIP[entry.kind].after:
                    members.update(spec.affected_members(entry))
                else:
                    members.difference_update(spec.affected_members(entry))
        return guesses

    def _assign_slots(
        self, shown: Sequence[EntryHeader], guesses: Sequence[_Guess], timing: _Timing
    ) -> dict[int, list[_Guess]]:
        """Decide where each guessed entry goes among ``shown``, the observed entries of all logs in id order.

        Return the guesses by slot, where slot n is the gap before ``shown[n]``. Each gets the earliest slot that fits.
        """
        locations = [(log, position) for _, log, position, _, _ in shown]
        index = {location: number for number, location in enumerate(locations)}
        floors = self._lowest_slots(index, {guess.log for guess in guesses})

        # A guess must precede the next shown entry of its log.
        last_slots: dict[Location, int] = {}
        for log, position, _ in sorted(guesses, reverse=True):
            successor = (log, position + 1)
            if successor in index:
                last_slots[log, position] = index[successor]
            else:
                last_slots[log, position] = last_slots.get(successor, len(shown))

        in_slot: dict[int, list[_Guess]] = defaultdict(list)
        slot_of: dict[Location, int] = {}
        for guess in sorted(guesses):
            self.evidence.tick()
            log, position, instant = guess
            last_slot = last_slots[log, position]

            # The guess follows the previous entry of its own log, whether that is guessed or shown.
            predecessor = (log, position - 1)
            after_shown_predecessor = index.get(predecessor, -1) + 1
            slot = slot_of.get(predecessor, after_shown_predecessor)
            slot = max(slot, floors[log][position])

            # It also follows every entry that was acknowledged before its earliest possible write time.
            for number in reversed(range(slot, last_slot)):
                if timing.acknowledged.get(locations[number], NO_BOUND) < instant:
                    slot = number + 1
                    break

            # Each guess needs an id of its own between those of its neighbors.
            while slot < last_slot and _unused_ids(shown, slot) <= len(in_slot[slot]):
                slot += 1
            slot_of[log, position] = slot
            in_slot[slot].append(guess)
        return in_slot

    def _insert(self, shown: Sequence[EntryHeader], in_slot: dict[int, list[_Guess]]) -> list[EntryHeader]:
        """Return the observed entries ``shown``, with the guessed entries ``in_slot[n]`` inserted before the n-th."""
        headers: list[EntryHeader] = []
        copied = 0
        for slot, guesses in sorted(in_slot.items()):
            headers += shown[copied:slot]
            copied = slot
            for log, position, _ in sorted(guesses, key=lambda guess: (guess.instant, guess.log, guess.position)):
                entry = self._guessed[log, position]
                headers.append((0, log, position, entry.author, entry.kind))
        headers += shown[copied:]
        return headers

    def _lowest_slots(self, index: dict[Location, int], logs: set[int]) -> dict[int, list[int]]:
        """Return, for each position of ``logs``, the lowest index in the merged log at which its entry can go.

        A chat list reports the lengths of several chats at one instant, so the next entry of any of them follows all
        the entries that it counts. ``index`` maps each observed entry to its index in the merged log.
        """
        floors = {log: [0] * (self.evidence.logs[log].length + 2) for log in logs}
        for reply in self._chat_lists():
            if not any(item.chat_id in floors for item in reply.items):
                continue
            after_listed = max(index.get((item.chat_id, item.as_of), -1) + 1 for item in reply.items)
            for item in reply.items:
                floor = floors.get(item.chat_id)
                if floor is not None:
                    floor[item.as_of + 1] = max(floor[item.as_of + 1], after_listed)
        return {log: list(accumulate(floor, max)) for log, floor in floors.items()}


class _Timing:
    """Bounds on when each position of the given logs was written, and when each entry was first acknowledged."""

    def __init__(self, evidence: Evidence, logs: dict[int, ObservedLog]) -> None:
        self.not_before = {key: [-NO_BOUND] * (log.length + 2) for key, log in logs.items()}
        self.not_after = {key: [NO_BOUND] * (log.length + 2) for key, log in logs.items()}
        self.acknowledged: dict[Location, int] = {}

        for op, raw in zip(evidence.operations, evidence.raw, strict=True):
            if raw is not None and op.ret is not None:
                message_id, log, length, _, _ = raw
                is_write = message_id != READ
                length_before = length - 1 if is_write else length
                self._add(log, length, length_before, is_write, op.call, op.ret)

        for call, claims in evidence.claims.items():
            op = call.operation
            if op.ret is not None:
                for log, claim in claims.items():
                    if claim.entries or log in logs:
                        self._add(log, claim.least, claim.most, bool(claim.entries), op.call, op.ret)

        # Entries are written in order, so a bound also holds for all later, or all earlier, positions.
        for key in logs:
            self.not_before[key] = list(accumulate(self.not_before[key], max))
            self.not_after[key] = list(accumulate(reversed(self.not_after[key]), min))[::-1]

    def _add(self, log: int, least: int, most: int | None, is_write: bool, call_ns: int, return_ns: int) -> None:
        """Narrow the write times of a log's entries, using one operation.

        The log had at most ``most`` entries at ``call_ns``, and at least ``least`` at ``return_ns``.
        """
        if is_write and return_ns < self.acknowledged.get((log, least), NO_BOUND):
            self.acknowledged[log, least] = return_ns
        if log in self.not_after:
            if return_ns < self.not_after[log][least]:
                self.not_after[log][least] = return_ns
            if most is not None and call_ns > self.not_before[log][most + 1]:
                self.not_before[log][most + 1] = call_ns


def _unused_ids(shown: Sequence[EntryHeader], slot: int) -> int:
    """Return the number of ids between ``shown[slot]`` and the entry before it."""
    next_id, *_ = shown[slot]
    if slot == 0:
        return next_id - 1
    previous_id, *_ = shown[slot - 1]
    return next_id - previous_id - 1


def _likeliest_writer(log: int, candidates: Iterable[Call], members: set[int], deadline: int) -> Call | None:
    """Return the write most likely to have added a log entry that no reply shows, or None if none can have.

    The write must have been called by ``deadline``, and be possible while the chat has these ``members``.
    ``candidates`` must be in call order.
    """
    fallback: Call | None = None
    for call in candidates:
        if call.operation.call > deadline:
            break
        entry = entry_of(call.command)
        must_be_member = MEMBERSHIP.get(entry.kind, BY_A_MEMBER).before
        if log != DIRECTORY and (entry.author in members) != must_be_member:
            continue

        # A wrong guess that changes members or roles would contradict later replies, so those come last.
        if entry.kind not in (*MEMBERSHIP, *spec.MANAGE):
            return call
        fallback = fallback or call
    return fallback
