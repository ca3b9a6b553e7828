"""Pieces of logs are joined only into a log that existed, and into the best one if they overlap."""

from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.spans import Position, longest_log, spans_of
from telegraft.impl.tests.budget import examples


@st.composite
def leaders_logs(draw):
    """Draw the logs of successive leaders, each of which extends a prefix of an earlier one."""
    logs = [[]]
    for term in range(1, draw(st.integers(2, 5))):
        earlier = draw(st.sampled_from(logs))
        prefix = earlier[: draw(st.integers(0, len(earlier)))]
        logs.append(prefix + [Entry(len(prefix) + n + 1, term, b"") for n in range(draw(st.integers(1, 3)))])
    return logs[1:]


def spans_in(piece):
    def read(first, last):
        return [entry for entry in piece if first <= entry.index <= last]

    term_starts = {}
    for entry in piece:
        term_starts.setdefault(entry.term, entry.index)
    return spans_of(term_starts, piece[-1].index, None, read)


def joined(start, pieces):
    spans = [span for piece in pieces if piece for span in spans_in(piece)]
    return [entry for span in longest_log(start, spans, is_strict=True) for entry in span.read(span.first, span.last)]


@settings(max_examples=examples(60))
@given(leaders_logs(), st.randoms(use_true_random=True))
def test_pieces_are_joined_into_a_real_log_and_the_best_if_it_is_covered(logs, random):
    best = logs[-1]
    committed = best[: random.randrange(len(best))]
    start = Position.of(committed[-1]) if committed else Position()
    pieces = [log[at : at + random.randrange(3)] for log in logs for at in range(len(log))]

    result = committed + joined(start, pieces)
    assert any(log[: len(result)] == result for log in logs)

    pieces += [best[at : at + 2] for at in range(len(best))]
    assert committed + joined(start, pieces) == best
