"""The whole service at once: one order of all operations, in nearly linear time, if nothing is left to guess.

Theory of operation
-------------------
Nearly every reply tells the length at which it was decided, and every entry its id, by which the entries of all logs
are one chain. So the history of a whole service, chats and directory together, is that of one append-only log, which is
decided as ``linearizability.log`` does it, in time in proportion to its length:

    plain      sends, reads and the like, which need not be decoded one by one
    gathered   the entries and lengths that the replies show
    unseen     entries that no reply shows, by likelihood
    chain      all entries in the order of their ids, the claims of the operations, and one order of the operations
    growing    the specification, carried out in place

The specification carries out the resulting order, from the first operation to the last, and every reply and every
instant is compared. An order that passes *is* the explanation, however it was found. So a ``valid`` verdict does not
depend on these modules, except for the meaning of the records (``records``, ``plain``).

If the order fails, or none is found, there is no verdict: a guess may have been wrong, or there is no order at all.
Then the partitions are searched, exactly as without this check, and every violation keeps its class and its core. They
get few of the valid histories that the harness records: those with transactions that are used up by an unknown command,
with leaves of unknown outcome that only a list of chats can have seen, or with answers that have expired.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from harness.chat.oracle.commands import Scope
from harness.chat.oracle.global_log import Chain, schedule_of
from harness.chat.oracle.incremental_spec import GrowingService
from harness.chat.oracle.log_contents import Gathered, gather
from harness.chat.oracle.unobserved_entries import chain_of
from linearizability import Operation, Verdict
from linearizability.fast_check import FastResult
from linearizability.history import OK
from linearizability.limits import collector_paused, ticking

METHOD = "chain of all logs"


def check_whole(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """``valid`` with an order of all operations that the specification carried out; None if none was found.

    ``operations`` in the order of their calls. Raises ``HistoryError`` for one that the chat service does not have.
    """
    with collector_paused():
        order = _replayed_order(operations, tick)  # everything else is freed before the collector runs again
    return None if order is None else FastResult(Verdict.VALID, METHOD, _Ordered(operations, order), is_replayed=True)


class _Ordered(Sequence[Operation]):
    """Operations in the order of these numbers, each looked up when it is read: mostly none is."""

    def __init__(self, operations: Sequence[Operation], numbers: Sequence[int]) -> None:
        self._operations = operations
        self._numbers = numbers

    def __len__(self) -> int:
        return len(self._numbers)

    def __getitem__(self, place: Any) -> Any:
        return self._operations[self._numbers[place]]


def _replayed_order(operations: Sequence[Operation], tick: Callable[[], None]) -> list[int] | None:
    gathered = gather(operations, tick)
    order = None if gathered is None else _order(gathered, tick)
    if gathered is None or order is None or objection(gathered, order, tick) is not None:
        return None
    return order


def _order(gathered: Gathered, tick: Callable[[], None]) -> list[int] | None:
    """The operations, by number, in an order that no length, no id and no clock contradicts; None if none was found."""
    places = chain_of(gathered)
    if places is None:
        return None
    schedule = schedule_of(Chain(gathered, places), tick)
    order = None if schedule is None else schedule.order()
    return None if order is None else _first_uses_first(gathered, order)


def _first_uses_first(gathered: Gathered, order: list[int]) -> list[int]:
    """The order with the first use of each transaction moved before the others. Where another came first, both had met
    the same lengths of all logs, so that nothing else tells them apart."""
    scopes = {number: scope for scope, uses in gathered.asked_again.items() for number in uses}
    if not scopes:
        return order
    earliest: dict[Scope, int] = {}  # by transaction, where in the order its uses begin
    moved: dict[int, int] = {}  # by that place: the first use, which moves there
    for place, number in enumerate(order):
        if number in scopes:
            begins = earliest.setdefault(scopes[number], place)
            if begins != place and gathered.first_use.get(number):
                moved[begins] = number
    if not moved:
        return order
    gone = set(moved.values())
    result: list[int] = []
    for place, number in enumerate(order):
        if place in moved:
            result.append(moved[place])
        if number not in gone:
            result.append(number)
    return result


def objection(gathered: Gathered, order: Sequence[int], tick: Callable[[], None]) -> str | None:
    """The reason why ``order``, numbers of operations, does not explain the history. None if it does: no operation
    takes effect twice or against the clock, the specification gives each the reply that was recorded, and none that is
    ok is left out."""
    operations, said = gathered.operations, gathered.plain.said
    service = GrowingService(gathered.asked_again, gathered.logs)
    posts, length_for = service.posts, service.length_for
    is_placed = bytearray(len(operations))
    latest = 0  # of those that have taken effect, the one that was called last; numbers are in the order of calls
    for number in ticking(order, tick):
        if is_placed[number]:
            return f"operation {operations[number].index} takes effect twice"
        is_placed[number] = True
        if number >= latest:
            latest = number
        else:
            op = operations[number]
            if op.ret is not None and op.ret < operations[latest].call:
                return f"operation {op.index} had returned when one was called that takes effect before it"
        plain = said[number]
        if plain is None:
            is_told = _is_told(gathered, service, number)
        else:
            message_id, chat, length, actor, what = plain
            if what is None:
                is_told = length_for(actor, chat) == length
            elif isinstance(what, str):
                is_told = posts(message_id, chat, length, actor, what)
            else:
                is_told = length_for(actor, chat) == length and service.members(chat) == what
        if not is_told:
            index = operations[number].index
            return f"the specification does not give operation {index} this reply in its place"
    if not service.is_as_known:
        return "the specification puts another message in a place that was shown"
    left_out = is_placed.find(False)
    while left_out >= 0:
        if operations[left_out].outcome is OK:
            return f"operation {operations[left_out].index} is ok but never takes effect"
        left_out = is_placed.find(False, left_out + 1)
    return None


def _is_told(gathered: Gathered, service: GrowingService, number: int) -> bool:
    """Carry out one operation of any kind. Returns whether it gets the reply that it was told, if it was told any."""
    command, reply = gathered.decoded[number]
    place = gathered.bound.get(number)
    entry = None if place is None else gathered.logs[place[0]].known.get(place[1])
    told = service.apply(command, 0 if entry is None else entry.message_id)
    return reply is None or (type(told) is type(reply) and told == reply)
