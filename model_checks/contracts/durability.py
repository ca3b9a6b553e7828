"""How much of the log is durable, after any overwriting writes and any reports of the disk."""

from __future__ import annotations

from impl.raft.log import RaftLog
from model_checks.contracts.contract import bug, contract
from model_checks.contracts.core_builders import base, entries, spec_log
from spec.raft import rules, state


@contract(
    "paper 5.1, persistent state; dissertation 10.2.1",
    bug("one-report-too-many", RaftLog, "persisted", lambda right: lambda log, sequence: right(log, sequence + 1)),
)
def stable(first1: int, first2: int, first3: int, comes_back: bool, reported: int) -> bool:
    """After three writes, each over the end of what was there, the core takes for durable what no crash can take.

    Each write appends one entry, at the end or in the place of another one. The third may bring back the very entry
    that the first wrote and the second replaced. ``reported``: how many of the writes the disk has reported.

    pre: 1 <= first1 <= 3 and 1 <= first2 <= first1 + 1 and 1 <= first3 <= first2 + 1 and 0 <= reported <= 3
    pre: not comes_back or first2 <= first1 == first3
    post: _
    """
    terms: tuple[int, ...] = (1, 1)
    log = RaftLog(entries(terms), base(0, 0))
    images = [state.Image(9, 0, spec_log(terms), 0)]
    for sequence, (first, term) in enumerate(((first1, 2), (first2, 3), (first3, 2 if comes_back else 4)), 1):
        log.append(entries((term,), first))
        log.writing(sequence)
        terms = (*terms[: first - 1], term)
        images.append(state.Image(9, 0, spec_log(terms), 0))
    log.persisted(reported)
    return log.stable == rules.stable_index(images[reported:])
