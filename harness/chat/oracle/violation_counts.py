"""Counts the violations in a history of the chat by class, with the rules that find the first one.

One violation can break several rules, and one rule in several ways: a message that is stored three times makes three
pairs. So each nogood is attributed to the last position, operation or membership that it names, and of these three
counts the largest is taken. Violations between chats, and those that only the search finds, are not counted.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence

from harness.chat.oracle.claims import Fact
from harness.chat.oracle.contradictions import Made, Nogood, Shows, nogoods
from harness.chat.oracle.explanation import anomaly_in_time
from harness.chat.oracle.log_facts import windows_broken
from harness.chat.oracle.projection import knowledge_of
from harness.chat.oracle.side_checks import contradictions_beside_the_logs
from linearizability import Operation


def count_violations(operations: Sequence[Operation]) -> Counter[str]:
    """A lower bound of the number of violations of each class."""
    culprits: defaultdict[tuple[str, type], set[Hashable]] = defaultdict(set)
    wrong, logged = contradictions_beside_the_logs(operations)
    found = [(0, contradiction.nogood) for contradiction in wrong if contradiction.nogood is not None]
    knowledge = knowledge_of(logged)
    in_time: dict[int, str] = {}  # by operation: a list of chats can be stale in several of them
    for log, evidence in knowledge.logs.items():
        # By ids: the two copies of a duplicate also differ in their texts here, if one of them was deleted.
        replaced = {seq for seq, shown in evidence.variants.items() if len({m.message_id for m in shown}) > 1}
        for nogood in nogoods(evidence, knowledge.scopes, knowledge.fillers[log], knowledge.answers_expire):
            # Where replies disagree about an entry, other rules only find the consequences of that.
            disputed = {s.entry.seq for s in nogood.statements if isinstance(s, Shows)} & evidence.variants.keys()
            causes = ("lost-write", "diverged") if disputed & replaced else ("duplicate",)
            if not disputed or nogood.anomaly in causes:
                found.append((log, nogood))
        certain = [one for one in evidence.claimed if one.claim.least not in replaced]
        for earlier, later in windows_broken(certain):
            in_time.setdefault(later.call.index, anomaly_in_time(earlier.call, later.call))
    for log, nogood in found:
        kind, culprit = _culprit(log, nogood)
        culprits[nogood.anomaly, kind].add(culprit)
    for index, anomaly in in_time.items():
        culprits[anomaly, Made].add(index)
    counts: Counter[str] = Counter()
    for (anomaly, _), distinct in culprits.items():
        counts[anomaly] = max(counts[anomaly], len(distinct))
    return counts


def _culprit(log: int, nogood: Nogood) -> tuple[type, Hashable]:
    if facts := [one for one in nogood.statements if isinstance(one, Fact)]:
        return Fact, (log, facts[0].user)
    if positions := [one.entry.seq for one in nogood.statements if isinstance(one, Shows)]:
        return Shows, (log, max(positions))
    return Made, max(nogood.statements)[0]
