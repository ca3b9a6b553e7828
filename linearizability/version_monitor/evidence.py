"""Tries to break the promise of the version hooks, before a refutation that rests on it is trusted.

The promise is about every step from every reachable state. So any sequence of steps is a fair test, whether or not it
explains the history. There are three:

1. The best order of the search is replayed.
2. If the search is stuck before the conflict, a greedy walk continues from there. Its states have the right versions,
   though not always the right contents.
3. The calls that could take effect during the conflict, which include every lost one, are tried in the last states,
   in chains and in pairs. This finds a lost truncate.

The conflicting replies are tried in all of these states. A test says nothing about a reply that ``step`` refuses, so
the evidence has a *gap* unless ``step`` has allowed each of them, or several of the same kind.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import islice, product
from random import Random
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation, by_end, without_reply
from linearizability.search.state_table import StateTable
from linearizability.values import class_key
from linearizability.values.maps import MAP_TYPES
from linearizability.version_monitor.hooks import Mismatch, StepFailed, Versioned, VersionHooks

MAX_REPLAYED_STATES = 16
"""The states of a nondeterministic model that a replay follows."""

RECENT_STATES = 16

SHUFFLED_CHAINS = 4
MAX_CHAINED_VERSIONS = 256

# The steps for trying calls in the states around the conflict, plus more for each such call.
PROBE_STEPS = 2_000
PROBE_STEPS_PER_CALL = 50

MIN_VERSIONS_OF_KIND = 3
"""The different versions at which a kind of reply must have been right. A wrong field may well start at 0 too."""


class Evidence:
    """The tests of the hooks for the replies in ``conflict``. Its methods raise ``Mismatch`` if one fails."""

    def __init__(self, hooks: VersionHooks, tick: Callable[[], None], conflict: Sequence[Operation] = ()) -> None:
        self._hooks = hooks
        self._tick = tick
        self._conflict = conflict
        self._recent: deque[Versioned] = deque(maxlen=RECENT_STATES)
        self._allowed: dict[int, Operation] = {}  # by index, the replies that were legal in some state
        self._fitting: dict[int, Versioned] = {}  # by index, a state that each conflicting reply can leave
        self._acting: dict[int, Operation] = {}  # by index, the uncertain calls that have changed some state
        self._visit(hooks.initial())

    def gather(
        self,
        operations: Sequence[Operation],
        versions: Mapping[int, int],
        order: Sequence[Operation],
        swept: Sequence[Versioned],
    ) -> str:
        """Run all tests, also in the ``swept`` states. Return what they could not test, or "" if they suffice."""
        start = min(op.call for op in self._conflict)
        end, _ = max(map(by_end, self._conflict))
        past = [op for op in operations if op.call <= end]

        replayed = {op.index for op in order[: self.replay(order)]}
        stuck = self._recent[-1]
        self._walk([op for op in past if op.index not in replayed], versions)

        nearby = [op for op in past if op.ret is None or op.ret >= start]
        each_kind = {_request_kind(op): op for op in past}
        calls = list({op.index: op for op in (*each_kind.values(), *nearby)}.values())
        calls += [without_reply(op) for op in calls if op.output is not UNKNOWN]
        self._probe(calls, [stuck, *swept])
        self._try_after_changes(calls)

        # The sweep drops states above the next shown version, from which one of these calls might have led back.
        for op in past:
            if op.index not in versions:
                self._try(self._recent[-1], op)

        lowest = min(versions[op.index] for op in self._conflict if op.index in versions)
        if not swept and self._recent[-1][1] < lowest:
            return f"state_version could not be tested beyond version {self._recent[-1][1]}"
        return self._untested_reply(nearby, versions)

    def replay(self, order: Sequence[Operation]) -> int:
        """Test the steps of an order, and return how many of them could be followed."""
        states = [self._recent[-1]]
        for place, op in enumerate(order):
            states = [after for at in states for after in self._try(at, op)]
            if len(states) > 1:
                table = StateTable()
                states = list({self._hooks.number_in(table, at): at for at in states}.values())[-MAX_REPLAYED_STATES:]
            if not states:
                return place

            if states[-1][1] != self._recent[-1][1]:
                self._visit(states[-1])
                if place:  # a reply that is still legal after a change does not show the version of the whole state
                    self._try(states[-1], order[place - 1])
        return len(order)

    def _walk(self, operations: Sequence[Operation], versions: Mapping[int, int]) -> None:
        """Go through the versions of ``operations`` with any calls that lead there, and try each version's replies."""
        replies = defaultdict(list)
        for op in operations:
            if op.index in versions:
                replies[versions[op.index]].append(op)
        uncalled = deque(op for op in operations if op.index not in versions)
        unused: list[Operation] = []

        for version, group in sorted(replies.items()):
            while uncalled and not group[0].precedes(uncalled[0]):
                unused.append(uncalled.popleft())
            while self._recent[-1][1] < version and not any(map(self._advance, group)) and unused:
                op = unused.pop()
                if not self._advance(op) and op.output is not UNKNOWN:
                    self._advance(without_reply(op))

            for op in group:
                if self._recent[-1][1] < version:
                    self._advance(without_reply(op))
                self._try(self._recent[-1], op)

    def _advance(self, op: Operation) -> bool:
        """Apply a call to the latest state if it changes that, and return whether it does."""
        at = self._recent[-1]
        changed = [after for after in self._try(at, op) if after[1] > at[1]]
        if changed:
            self._visit(changed[0])
        return bool(changed)

    def _visit(self, at: Versioned) -> None:
        self._recent.append(at)
        for op in self._conflict:
            self._try(at, op)

    def _probe(self, calls: Sequence[Operation], starts: Sequence[Versioned]) -> None:
        """Try the ``calls`` in chains, and then breadth first, from ``starts`` and from the recent states."""
        rng = Random(0)
        chains = [calls, calls[::-1], *(rng.sample(calls, len(calls)) for _ in range(SHUFFLED_CHAINS))]
        untried = deque([*starts, *reversed(self._recent)])
        by_version: dict[int, Versioned] = {}
        for start, chain in product((self._recent[-1], starts[0]), chains):
            states = self._follow(start, chain)
            untried.append(states[-1])
            by_version.update((at[1], at) for at in states)

        # A conditional call, such as a truncate at an expected length, acts at only one version.
        distinct = list({(class_key(op.input), class_key(op.output)): op for op in calls}.values())
        for at, op in product(islice(by_version.values(), MAX_CHAINED_VERSIONS), distinct):
            self._try(at, op)

        max_states = PROBE_STEPS_PER_CALL + PROBE_STEPS // len(calls)
        for _ in range(max_states):
            if not untried:
                return
            at = untried.popleft()
            changed = [after for op in reversed(distinct) for after in self._try(at, op) if after[1] > at[1]]
            untried += changed[: max_states - len(untried)]

    def _try_after_changes(self, calls: Sequence[Operation]) -> None:
        """Try each conflicting reply one change after a state that it fits. It may ignore a part of the state."""
        for reply in self._conflict:
            if at := self._fitting.get(reply.index):
                for after in [after for op in calls for after in self._try(at, op)]:
                    self._try(after, reply)

    def _follow(self, at: Versioned, chain: Sequence[Operation]) -> list[Versioned]:
        """Return ``at``, and the state after each call of ``chain`` that is legal."""
        states = [at]
        for op in chain:
            if following := self._try(states[-1], op):
                states.append(following[-1])
                for reply in self._conflict:
                    self._try(states[-1], reply)
        return states

    def _try(self, at: Versioned, op: Operation) -> list[Versioned]:
        hooks = self._hooks
        self._tick()
        try:
            following = hooks.step(at, op, hooks.shown_by(op), self._tick)
        except StepFailed:
            return []

        if following and op.outcome is OK:
            self._allowed[op.index] = op
        if following and any(op is reply for reply in self._conflict):
            self._fitting[op.index] = following[0]

        is_uncertain_change = op.outcome is not OK and any(version > at[1] for _, version in following)
        if is_uncertain_change and hooks.model.only_reads(op.input, op.output):  # the sweep leaves such calls out
            raise Mismatch("is_read_only or only_reads", f"{hooks.name(op)} can change the state")
        if is_uncertain_change:
            self._acting[op.index] = op
        return following

    def _untested_reply(self, nearby: Sequence[Operation], versions: Mapping[int, int]) -> str:
        requests = set(map(_request_kind, self._acting.values()))
        tested = defaultdict(list)
        for op in self._allowed.values():
            self._tick()
            requests.add(_request_kind(op))
            if op.index in versions:
                tested[_reply_kind(op)].append(op)

        for op in self._conflict:
            is_refused = op.index in versions and op.index not in self._allowed
            if is_refused and not _is_like(op, tested[_reply_kind(op)], versions):
                return f"reply_version could not be tested on replies like that to operation {op.index}"

        # A request that was never answered and never changed a state may need contents that no test has produced.
        for op in nearby:
            if _request_kind(op) not in requests and not self._hooks.model.only_reads(op.input, op.output):
                return f"state_version could not be tested on calls like operation {op.index}"
        return ""


def _is_like(op: Operation, tested: Sequence[Operation], versions: Mapping[int, int]) -> bool:
    """Return whether the ``tested`` replies of its kind can stand for the reply to ``op``."""
    if len({versions[other.index] for other in tested}) < MIN_VERSIONS_OF_KIND:
        return False

    # If all of them begin with "ok", they say nothing about one that begins with "conflict".
    tags = {_tag(other.output) for other in tested}
    return len(tags) > 1 or _tag(op.output) in tags


def _tag(value: Any) -> str | None:
    """Return the first field of a request or a reply if that is text, such as "read" or "ok"."""
    if isinstance(value, MAP_TYPES):
        value = list(value.values())
    first = value[0] if type(value) in (tuple, list) and value else value
    return first if isinstance(first, str) else None


def _request_kind(op: Operation) -> Hashable:
    """Return the name of a request, such as "read", or else its shape."""
    return _tag(op.input) or _shape(op.input)


def _reply_kind(op: Operation) -> Hashable:
    return _request_kind(op), _shape(op.output)


def _shape(value: Any) -> Hashable:
    """Return the type of a value and the booleans in it, which often tell a success from a refusal."""
    if isinstance(value, MAP_TYPES):
        return dict, _shape(list(value.values()))
    if type(value) in (list, tuple):
        return frozenset(item for item in value if type(item) is bool)
    return type(value), value is True  # type: ignore[return-value]  # a class is hashable
