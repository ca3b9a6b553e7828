"""Draws the records that a Raft core could ask its log to store, and those that a faulty one might."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from harness.simulation.checks.stored_log import LogState, Record
from impl.raft.configuration import configuration_of, encode_configuration
from impl.raft.messages import CONFIGURATION, Base, Configuration, Entry, HardState, Member

KINDS = ("entries",) * 9 + ("vote", "vote", "replace", "replace", "compact", "compact", "install")
APPEND_ONLY_KINDS = tuple(kind for kind in KINDS if kind not in ("replace", "install"))

FRAME_MAGIC = b"\xf5Tg"


def base_at(state: LogState, index: int) -> Base:
    """Return the base of a snapshot of the log up to ``index``."""
    base = state.base
    for entry in state.between(0, index):
        base = replace(base, index=entry.index, term=entry.term)
        if configuration := configuration_of(entry):
            base = replace(base, configuration=configuration, configuration_index=entry.index)
    return base


def _draw_entry(random: Random, index: int, term: int, voters: tuple[int, ...], decoy: bytes) -> Entry:
    draw = random.random()
    if draw < 0.08:
        learner = 10 + index
        configuration = Configuration(tuple(map(Member, (*voters, learner))), voters)
        return Entry(index, term, encode_configuration(configuration), CONFIGURATION)
    if draw < 0.14:  # several sectors, which may look like holes
        return Entry(index, term, random.choice((b"\0", b"w", b"w")) * random.randint(520, 1600))
    if draw < 0.2:
        return Entry(index, term, decoy)
    return Entry(index, term, b"w" * random.randrange(random.choice((8, 90))))


def draw_record(
    random: Random,
    state: LogState,
    kinds: Sequence[str] = KINDS,
    voters: tuple[int, ...] = (1, 2, 3),
    decoy: bytes = FRAME_MAGIC,
) -> Record:
    """Return a valid next record. No index is written twice in one term. ``decoy`` is a payload like a frame."""
    kind = random.choice(kinds)
    term = max(state.hard_state.term, state.last.term, 1)
    if kind == "vote":
        is_new_term = state.hard_state.voted_for or random.random() < 0.5
        return Record(HardState(term + 1 if is_new_term else term, random.randrange(3)))

    base = None
    first = state.last.index + 1
    if kind == "compact":
        base = base_at(state, min(random.randint(state.base.index, first + 1), state.last.index))
    elif kind == "install":
        term += 1
        index = random.randint(state.base.index + 1, first + 2)
        base = replace(base_at(state, index - 1), index=index, term=term)
        first = index + 1
    elif kind == "replace":
        term += 1
        first = max(first - random.choice((1, 1, 2, 3, 6, 20)), state.base.index + 1)

    entries = []
    count = random.choice((0, 0, 2)) if base else random.choice((1, 1, 2, 4))
    for index in range(first, first + count):
        if random.random() < 0.12:
            term += 1
        entries.append(_draw_entry(random, index, term, voters, decoy))
    hard_state = HardState(term, random.randrange(3)) if term > state.hard_state.term else None
    return Record(hard_state, tuple(entries), base)


def draw_near_miss(random: Random, state: LogState) -> Record:
    """Return a record whose numbers are at or next to the boundaries of the log's rules. It may be valid."""

    def near(*numbers: int) -> int:
        return max(random.choice(numbers) + random.choice((-1, 0, 0, 0, 1)), 0)

    def some_index(log: LogState) -> int:
        return near(log.base.index, log.last.index, random.randint(log.base.index, log.last.index))

    hard_state = None
    if random.random() < 0.2:
        hard_state = HardState(near(state.hard_state.term), random.randrange(3))
    base = None
    if random.random() < 0.35:
        index = some_index(state)
        term = near(state.base.term, state.term_at(index) or state.last.term)
        base = Base(index, term, state.base.configuration, random.choice((-1, 0, 0, index, index, index, index + 1)))

    compacted = state.after(Record(base=base))
    if not state.may_become(compacted):
        return Record(hard_state, (), base)
    entries = []
    index = near(some_index(random.choice((state, compacted))) + 1, compacted.last.index + 1)
    term = compacted.term_at(index - 1) or compacted.last.term
    for _ in range(random.randrange(3)):
        term = near(term)
        entries.append(Entry(index, term, b"near"))
        index = near(index + 1)
    return Record(hard_state, tuple(entries), base)
