"""Strategies for what a Raft core can ask its log to store. A change fits any log, so a list of them shrinks freely."""

from typing import NamedTuple

from hypothesis import strategies as st
from msgspec.structs import replace

from telegraft.harness.simulation.checks.stored_log import Record
from telegraft.impl.raft.configuration import configuration_of, encode_configuration
from telegraft.impl.raft.messages import CONFIGURATION, Configuration, Entry, HardState, Member
from telegraft.impl.storage.codec import FRAME_MAGIC

PAYLOADS = {
    "short": b"w" * 5,
    "empty": b"",
    "medium": b"w" * 43,
    "long": b"w" * 100,
    "sectors": b"w" * 900,
    "like a hole": bytes(1100),
    "like a frame": FRAME_MAGIC,
    "of a new term": b"ww",
}


class Change(NamedTuple):
    kind: str = "append"
    entries: tuple[str, ...] = ("short",)  # keys of ``PAYLOADS``, or "configuration"
    depth: int = 0  # how far before the end of the log it applies
    vote: int = 0

    def record(self, state, voters=(1, 2, 3)):
        """Return the record that makes this change to a log. No index is written twice in one term."""
        term = max(state.hard_state.term, state.last.term, 1)
        if self.kind == "vote":
            is_new_term = state.hard_state.voted_for or self.depth % 2
            return Record(HardState(term + 1 if is_new_term else term, self.vote))

        base = None
        first = state.last.index + 1
        if self.kind == "compact":
            base = base_at(state, state.last.index - self.depth)
        elif self.kind == "install":
            term += 1
            index = max(first + 1 - self.depth, state.base.index + 1)
            base = replace(base_at(state, index - 1), index=index, term=term)
            first = index + 1
        elif self.kind == "replace":
            term += 1
            first = max(state.last.index - self.depth, state.base.index + 1)

        entries = []
        names = self.entries[2:] if base else self.entries  # most bases come alone
        for index, name in enumerate(names, first):
            if name == "of a new term":
                term += 1
            entries.append(_entry(index, term, name, voters))
        hard_state = HardState(term, self.vote) if term > state.hard_state.term else None
        return Record(hard_state, tuple(entries), base)


def _entry(index, term, name, voters):
    if name != "configuration":
        return Entry(index, term, PAYLOADS[name])
    learner = 10 + index
    configuration = Configuration(tuple(map(Member, (*voters, learner))), voters)
    return Entry(index, term, encode_configuration(configuration), CONFIGURATION)


def base_at(state, index):
    """Return the base of a snapshot of the log up to ``index``."""
    base = state.base
    for entry in state.between(0, index):
        base = replace(base, index=entry.index, term=entry.term)
        if configuration := configuration_of(entry):
            base = replace(base, configuration=configuration, configuration_index=entry.index)
    return base


_KINDS = (*["append"] * 6, *["vote", "replace", "compact"] * 2, "install")
_ENTRIES = (
    *((name,) for name in (*PAYLOADS, "configuration")),
    ("short", "medium"),
    ("long", "long"),
    ("short", "short", "short"),
    ("medium", "of a new term", "short"),
    ("short", "configuration", "medium", "of a new term"),
)

# One choice per field, because drawing takes longer than most operations of a log.
changes = st.tuples(*map(st.sampled_from, (_KINDS, _ENTRIES, (0, 1, 2, 3, 6, 20), range(3)))).map(Change._make)
