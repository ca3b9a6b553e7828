"""Contract for the durable prefix of the log under overwrites and delayed fsyncs."""

from telegraft.impl.raft.log import RaftLog
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import base, entries, spec_log
from telegraft.spec.raft import rules, state


@contract(
    "paper 5.1, persistent state; dissertation 10.2.1",
    bug(
        "one-report-too-many", RaftLog, "persisted", lambda original: lambda log, sequence: original(log, sequence + 1)
    ),
    is_slow=True,
)
def stable(first1: int, first2: int, first3: int, comes_back: bool, reported: int) -> bool:
    """After three overlapping writes, the core treats as durable exactly the entries that survive any crash.

    Each write appends or replaces one entry. The third may restore the entry that the first wrote and the second
    replaced. ``reported`` is the number of writes that the disk has acknowledged.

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
