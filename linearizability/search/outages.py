"""Finds the outages behind a search that makes no progress, and plans the dives that try their calls.

A history does not say when an outage began, so each longer pause between two lost calls is a candidate. Nor does it say
when the server applied its backlog: at once, or only where the best order so far needs it. The likely orders are the
one in which the calls were sent, its reverse, and the one in which later replies mention their arguments.

All of this is guesswork, and a wrong guess costs only time. See ``dives``.
"""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from itertools import islice, product
from typing import Any, NamedTuple, TypeAlias

from linearizability.search.timeline import Configuration, Timeline
from linearizability.values.maps import MAP_TYPES

MIN_CALLS = 4
"""With fewer lost calls than this, the search itself soon tries every chain."""

MAX_OUTAGES = 4
EARLIER_START_WEIGHT = 1 / 8
"""How many possible starts of the outage are tried, and the time for each in relation to the next later one."""

LATE_WEIGHT = 1 / 2
"""The time for a backlog that was applied late, in relation to one that was applied at once."""

REWOUND_RETURNS = 8
"""A dive starts this long before an outage, since only later replies may show the order of the last calls before it."""

MAX_VALUES_PER_REQUEST = 16
VALUES_PER_ATTEMPT = 4
"""How many values of the replies may be read for each configuration that the search has spent without progress."""

Lost: TypeAlias = tuple[int, int, int]
"""A lost call: its bit among the unknown operations, its class and its place."""

After: TypeAlias = Callable[[int, int], tuple[int, ...]]
"""Returns the next states for a class of operations and a state, all by number."""


class Freedom(NamedTuple):
    """How often a dive may jump over lost calls, whether it may apply those later, and whether answered updates may
    overtake a lost call that was sent before them."""

    jumps: float
    reorders: bool = False
    is_overtaken: bool = True


WHOLE = Freedom(0, is_overtaken=False)
PREFIX = Freedom(0)
ONE_GAP = Freedom(1)
SUBSEQUENCE = Freedom(math.inf)
ANY_ORDER = Freedom(math.inf, reorders=True)

WEIGHTS = {WHOLE: 4.0, PREFIX: 2.0, ONE_GAP: 0.25, SUBSEQUENCE: 1.0, ANY_ORDER: 1.0}


class Plan(NamedTuple):
    """Where a dive starts, and which lost calls it applies in which order. Dives share their time by ``weight``."""

    origin: Configuration
    calls: tuple[Lost, ...]
    freedom: Freedom
    weight: float
    is_late: bool  # answered updates go first, even if they were sent after the lost calls


def plans(timeline: Timeline, after: After, furthest: Configuration, attempts: int) -> Iterator[Plan]:
    """Yield the dives for a search that has spent ``attempts`` configurations on getting past ``furthest``.

    Planning takes time in proportion to ``attempts``, so a short delay stays short in a long history.
    """
    position = furthest[0]
    path = list(islice(ancestors(furthest), attempts))
    for rank, outage in enumerate(islice(_outages(timeline, position, attempts), MAX_OUTAGES)):
        early = _before_outage(path, outage, _first_return(timeline, outage.start))
        late = next((each for each in path if not each[3] >> outage.start), furthest)
        weight = EARLIER_START_WEIGHT**rank
        for origin, share, is_late in ((early, weight, False), (late, weight * LATE_WEIGHT, True)):
            spare = (number for number in outage if not origin[3] >> number & 1)
            sent = tuple((1 << n, timeline.unknown_classes[n], timeline.unknown[n]) for n in spare)
            commute = _commute(after, sent, origin[2])
            for freedom, calls in product(WEIGHTS, (sent, sent[::-1])):
                is_other_order = freedom.reorders or calls is not sent
                if commute and freedom.jumps and is_other_order:  # the subsequences as sent reach the same states
                    continue
                yield Plan(origin, calls, freedom, share * WEIGHTS[freedom], is_late)
            mentioned = _as_mentioned(timeline, sent, late[0], attempts)  # perhaps none, which is likely too
            for freedom in (WHOLE, PREFIX) if mentioned else (WHOLE,):
                yield Plan(origin, mentioned, freedom, share * WEIGHTS[freedom], is_late)


def ancestors(configuration: Configuration) -> Iterator[Configuration]:
    """Yield a configuration and those that led to it, the latest first."""
    yield configuration
    trail = configuration[4]
    while trail is not None:
        trail, _, before = trail
        if before is not None:
            yield before


def _commute(after: After, calls: tuple[Lost, ...], start: int) -> bool:
    """Return whether the calls reach the same new state as sent and in reverse, as additions do."""
    ends = set()
    for order in (calls, calls[::-1]):
        state = start
        for _, class_number, _ in order:
            successors = after(class_number, state)
            if len(successors) != 1:
                return False
            [state] = successors
        ends.add(state)
    return len(ends) == 1 and start not in ends


def _outages(timeline: Timeline, position: int, max_calls: int) -> Iterator[range]:
    """Yield ever longer ranges of the last unknown operations before a return. Each follows a far longer pause."""
    end = timeline.returns[position][3].bit_length()
    longest_pause = 0
    for start in range(end - MIN_CALLS, max(0, end - max_calls), -1):
        pause = _first_return(timeline, start) - _first_return(timeline, start - 1)
        if pause > 2 * longest_pause:
            longest_pause = pause
            yield range(start, end)
    if MIN_CALLS <= end <= max_calls:
        yield range(end)


def _first_return(timeline: Timeline, unknown: int) -> int:
    """Return the number of the first return after the call of this unknown operation."""
    return bisect_left(timeline.returns, 1 << unknown, key=lambda each: each[3])


def _before_outage(path: list[Configuration], outage: range, first_return: int) -> Configuration:
    """Go back along ``path`` to shortly before an outage, but not over an earlier guess, which no dive would repeat."""
    earlier_calls = (1 << outage.start) - 1
    found = path[0]
    for before in path:
        undoes_earlier_guess = before[0] < first_return and (before[3] ^ found[3]) & earlier_calls
        if undoes_earlier_guess or found[0] <= first_return - REWOUND_RETURNS:
            break
        found = before
    return found


def _as_mentioned(timeline: Timeline, calls: tuple[Lost, ...], position: int, attempts: int) -> tuple[Lost, ...]:
    """Return the calls whose arguments appear in the replies from ``position`` on, in that order.

    After lost appends of 7, 8 and 9, a read of [1, 9, 7] suggests the third and then the first.
    """
    operations = timeline.operations
    arguments = {call: set(_scalars([operations[call[2]].input], MAX_VALUES_PER_REQUEST)) for call in calls}
    counts = Counter(value for values in arguments.values() for value in values)
    senders = {value: call for call, values in arguments.items() for value in values if counts[value] == 1}

    replies = (operations[place].output for place in timeline.returning[position : position + attempts])
    values = _scalars(replies, VALUES_PER_ATTEMPT * attempts) if senders else ()
    return tuple(dict.fromkeys(senders[value] for value in values if value in senders))


def _scalars(values: Iterable[Any], budget: int) -> Iterator[Hashable]:
    """Yield the integers and strings in nested collections, from left to right, looking at ``budget`` values."""
    end = object()
    stack = [iter(values)]
    while stack and budget > 0:
        budget -= 1
        value = next(stack[-1], end)
        if value is end:
            stack.pop()
        elif type(value) in (int, str):
            yield value
        elif isinstance(value, list | tuple):
            stack.append(iter(value))
        elif isinstance(value, MAP_TYPES):
            stack.append(iter(value.items()))
        elif isinstance(value, set | frozenset) and len(value) <= budget:
            # The order of a set depends on the process, and the search must not.
            stack.append(iter(sorted((each for each in value if type(each) in (int, str)), key=repr)))
