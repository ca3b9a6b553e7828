"""Contract for the leader's commit rule."""

from typing import Any

from telegraft.impl.raft.leader import Leader
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import VOTERS, leader, spec_log
from telegraft.spec.raft import rules
from telegraft.spec.raft.state import Configuration


def counts_unsynced_entries(original: Any) -> Any:
    def maybe_commit(leader: Leader) -> None:
        leader._log.stable = leader._log.last_index
        original(leader)

    return maybe_commit


@contract(
    "paper 5.4.2, figure 8; dissertation 10.2.1",
    bug("counts-its-own-log-before-it-is-durable", Leader, "maybe_commit", counts_unsynced_entries),
    is_slow=True,
)
def leader_commit(t1: int, t2: int, t3: int, term: int, commit: int, stable: int, match2: int, match3: int) -> bool:
    """A leader of three commits an entry of its own term once it is durable on a quorum; the index never falls.

    pre: 1 <= t1 <= t2 <= t3 <= term and 0 <= commit <= 3 and 0 <= stable <= 3 and 0 <= match2 <= 3 and 0 <= match3 <= 3
    post: _
    """
    core, leading = leader(term, (t1, t2, t3), (match2, match3), commit_index=commit)
    core.log.stable = stable
    leading.maybe_commit()
    agreed = rules.quorum_index(Configuration(VOTERS), (stable, match2, match3))
    return core.commit_index == rules.next_commit_index(
        commit, agreed, rules.term_at(spec_log((t1, t2, t3)), agreed), term
    )
