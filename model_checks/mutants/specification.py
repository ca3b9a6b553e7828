"""Bugs planted in the specification of Raft, each with a model in which it shows and the property that it breaks.

Theory of operation
-------------------
Every safety property and every liveness property of ``spec.raft.correctness_properties`` is broken by one bug at least;
the property names the place in the paper of the rule that the bug breaks. Most bugs wrap a rule: ``afterwards`` and
``beforehand`` make another change to the server, after the rule or before it. ``action`` and ``receiver`` replace what
``spec.raft.server`` calls for an action or a message. The others replace a function in the module that uses it.

Worker processes of a search are forked from the one in which the bug was planted, so they have it, too.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

from model_checks.mutants.injection import Bug, Replacement
from spec.raft import commitment, correctness_properties, elections, reads, replication, rules, server, snapshots
from spec.raft.constants import Features
from spec.raft.rules import final
from spec.raft.state import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    NOBODY,
    AppendEntriesRequest,
    AppendEntriesResponse,
    RequestVoteRequest,
    RequestVoteResponse,
)
from spec.raft.step_builder import Step, replaced, require


@dataclass(frozen=True, slots=True)
class SpecificationBug:
    """A bug, and where it shows."""

    bug: Bug
    profile: str
    """The model that is explored."""
    violates: str
    """The property that is reported."""
    bounds: MappingProxyType[str, Any]
    """Constants of that model that have other values here."""

    @property
    def name(self) -> str:
        return self.bug.name


def planted_bug(name: str, profile: str, violates: str, *replaces: Replacement, **bounds: object) -> SpecificationBug:
    bug = Bug(name, f"In the specification: {name}.", replaces)
    return SpecificationBug(bug, profile, violates, MappingProxyType(bounds))


Change = Callable[..., dict[str, object]]
"""Given the step and the arguments of the rule, the fields of the server that change, with their values."""

Wrong = Callable[[Any], Any]
"""Makes the wrong function from the right one."""


def afterwards(change: Change) -> Wrong:
    def wrong(right: Callable[..., Any]) -> Callable[..., Any]:
        def rule(step: Step, *arguments: Any, **named: Any) -> Any:
            answer = right(step, *arguments, **named)
            step.become(**change(step, *arguments))
            return answer

        return rule

    return wrong


def beforehand(change: Change) -> Wrong:
    def wrong(right: Callable[..., Any]) -> Callable[..., Any]:
        def rule(step: Step, *arguments: Any, **named: Any) -> Any:
            step.become(**change(step, *arguments))
            return right(step, *arguments, **named)

        return rule

    return wrong


def action(name: str, wrong: Wrong) -> Replacement:
    return Replacement(server, "RULES", lambda rules: {**rules, name: wrong(rules[name])})


def receiver(kind: type, wrong: Wrong) -> Replacement:
    return Replacement(server, "RECEIVERS", lambda receivers: {**receivers, kind: wrong(receivers[kind])})


# --- wrong rules that take more than a line --------------------------------------------------------------------------


def commits_too_early(step: Step, message: Any) -> dict[str, object]:
    if not isinstance(message, AppendEntriesRequest) or message.term < step.server.current_term:
        return {}
    return {"commit_index": max(step.server.commit_index, min(message.commit_index, len(step.server.log)))}


def follows_the_message(step: Step, message: AppendEntriesRequest) -> dict[str, object]:
    answer = step.gated[-1]
    if not isinstance(answer, AppendEntriesResponse) or not answer.success:
        return {}
    return {"commit_index": min(message.commit_index, answer.match_index)}


def about(answer: Callable[[Step, AppendEntriesResponse], dict[str, object]], *, success: bool) -> Change:
    """The changes that a leader makes on answers of its own term."""

    def change(step: Step, message: AppendEntriesResponse) -> dict[str, object]:
        heard = step.server.role == LEADER and message.term == step.server.current_term
        return answer(step, message) if heard and message.success is success else {}

    return change


def says_what_is_in_memory(right: Callable[..., None]) -> Callable[..., None]:
    def answer_append(step: Step, message: AppendEntriesRequest, *, success: bool, match_index: int) -> None:
        said = len(step.sent)
        right(step, message, success=success, match_index=match_index)
        step.sent[said:] = [one._replace(match_index=match_index) for one in step.sent[said:]]  # type: ignore[call-arg]

    return answer_append


def sends_at_once(right: Callable[[Step], Any]) -> Callable[[Step], Any]:
    def outcome(step: Step) -> Any:
        step.sent += step.gated
        step.gated = []
        return right(step)

    return outcome


def counts_any_vote(right: Callable[..., None]) -> Callable[..., None]:
    def receive(step: Step, message: RequestVoteResponse) -> None:
        term = step.server.current_term
        if step.server.role == CANDIDATE and message.term <= term:
            message = message._replace(term=term, round=term)
        right(step, message)

    return receive


def long_lease(step: Step) -> dict[str, object]:
    begins = step.before.round_age >= 0 > step.server.round_age or step.server.lease > step.before.lease
    return {"lease": step.constants.election_timeout + 1} if begins else {}


def stands_once(right: Callable[[Step], None]) -> Callable[[Step], None]:
    def timeout(step: Step) -> None:
        require(step.server.role == FOLLOWER, "a leader does not wait for another one")
        right(step)

    return timeout


def reads_one_entry_less(right: Callable[[Step], None]) -> Callable[[Step], None]:
    def lease_read(step: Step) -> None:
        right(step)
        step.served[-1] = step.served[-1]._replace(read_index=step.server.commit_index - 1)

    return lease_read


# --- the bugs --------------------------------------------------------------------------------------------------------

SPECIFICATION_BUGS: tuple[SpecificationBug, ...] = (
    planted_bug(
        "votes twice in a term",
        "election",
        "one vote per term",
        Replacement(
            elections,
            "grants_vote",
            lambda right: (
                lambda term, candidate, now, voted_for, up_to_date: right(term, candidate, now, NOBODY, up_to_date)
            ),
        ),
    ),
    planted_bug(
        "half of the voters are a majority",
        "election",
        "election safety",
        Replacement(
            rules,
            "is_majority",
            lambda right: lambda voters, agreeing: len(set(voters) & set(agreeing)) >= len(voters) // 2,
        ),
    ),
    planted_bug(
        "a leader replaces its last entry",
        "replication",
        "leader append-only",
        Replacement(replication, "append", beforehand(lambda step, value: {"log": step.server.log[:-1]})),
        values=2,
    ),
    planted_bug(
        "entries are taken wherever they follow anything",
        "replication",
        "log matching",
        Replacement(replication, "log_is_ok", lambda right: lambda log, index, term: index <= len(log)),
        max_term=4,
        in_turn=True,
        features=Features(),
    ),
    planted_bug(
        "entries in conflict are kept",
        "replication",
        "committed is durable",
        Replacement(
            replication,
            "with_entries",
            lambda right: lambda log, index, entries: log + entries[max(len(log) - index, 0) :],
        ),
    ),
    planted_bug(
        "a shorter log is as good",
        "replication",
        "leader completeness",
        Replacement(
            elections,
            "is_up_to_date",
            lambda right: lambda term, index, own_term, own_index: right(term, own_index, own_term, own_index),
        ),
    ),
    planted_bug(
        "commits entries of older terms by counting",
        "replication",
        "leader completeness",
        Replacement(
            commitment,
            "commits",
            lambda right: lambda commit_index, agreed, term, now: right(commit_index, agreed, now, now),
        ),
        max_term=5,
        in_turn=True,
        max_log=1,
        features=Features(),
    ),
    planted_bug(
        "follower commits before it compares the logs",
        "replication",
        "state machine safety",
        Replacement(replication, "heeds", afterwards(commits_too_early)),
        max_term=4,
    ),
    planted_bug(
        "follower commits what it does not have",
        "election",
        "committed within the log",
        Replacement(
            replication,
            "set_commit_index",
            lambda right: lambda step, index: step.become(commit_index=step.server.commit_index + 1),
        ),
    ),
    planted_bug(
        "leader counts itself before its fsync",
        "crash-fsync",
        "committed is durable",
        Replacement(Step, "stable", lambda right: property(lambda step: len(step.server.log))),
    ),
    planted_bug(
        "answers before the fsync", "crash-fsync", "committed is durable", Replacement(Step, "outcome", sends_at_once)
    ),
    planted_bug(
        "answers when an earlier write is durable",
        "crash-fsync",
        "committed is durable",
        action(
            "Fsync",
            beforehand(lambda step, writes: {"held": tuple((max(n - 1, 0), said) for n, said in step.server.held)}),
        ),
        standing=(1,),
        max_restarts=0,
    ),
    planted_bug(
        "a heartbeat's answer tells what is in memory",
        "crash-fsync",
        "committed is durable",
        Replacement(replication, "answer_append", says_what_is_in_memory),
        servers=2,
    ),
    planted_bug(
        "a candidate does not vote for itself",
        "election",
        "candidates voted for themselves",
        Replacement(elections, "stand", afterwards(lambda step: {"voted_for": step.before.voted_for})),
    ),
    planted_bug(
        "forgets without a snapshot",
        "snapshot",
        "base within the snapshot",
        action(
            "Compact",
            afterwards(
                lambda step, *_: {"snapshot_index": step.before.snapshot_index, "snapshot": step.before.snapshot}
            ),
        ),
    ),
    planted_bug(
        "next index at the match index",
        "replication",
        "next above match",
        receiver(
            AppendEntriesResponse,
            afterwards(
                about(
                    lambda step, said: {
                        "next_index": replaced(
                            step.server.next_index, said.source, max(step.server.match_index[said.source - 1], 1)
                        )
                    },
                    success=True,
                )
            ),
        ),
    ),
    planted_bug(
        "takes an older term over",
        "election",
        "term never goes back",
        receiver(
            RequestVoteRequest,
            beforehand(lambda step, said: {"current_term": said.term} if said.term < step.server.current_term else {}),
        ),
    ),
    planted_bug(
        "forgets its vote when it follows",
        "election",
        "one vote per term",
        Replacement(replication, "follow", afterwards(lambda step, term, leader: {"voted_for": NOBODY})),
    ),
    planted_bug(
        "forgets its vote when it restarts",
        "crash-fsync",
        "durable promises stand",
        action("Restart", afterwards(lambda step, *_: {"voted_for": NOBODY})),
        features=Features(restarts=True),
    ),
    planted_bug(
        "follower's commit index follows old messages",
        "replication",
        "commit index never goes back",
        receiver(AppendEntriesRequest, afterwards(follows_the_message)),
    ),
    planted_bug(
        "match index follows old answers",
        "replication",
        "match index never goes back",
        receiver(
            AppendEntriesResponse,
            afterwards(
                about(
                    lambda step, said: {
                        "match_index": replaced(step.server.match_index, said.source, said.match_index)
                    },
                    success=True,
                )
            ),
        ),
    ),
    planted_bug(
        "reads without an entry of its term",
        "reads",
        "linearizable reads",
        Replacement(reads, "has_committed", lambda right: lambda step: True),
    ),
    planted_bug(
        "reads without asking a quorum",
        "reads",
        "linearizable reads",
        Replacement(reads, "greatest_agreed", lambda right: lambda configuration, reached: max(reached)),
    ),
    planted_bug(
        "a lease as long as the election timeout",
        "leases",
        "leases exclude other leaders",
        Replacement(reads, "confirm_reads", afterwards(long_lease)),
        Replacement(replication, "confirm_reads", afterwards(long_lease)),
    ),
    planted_bug(
        "votes against a lease",
        "leases",
        "leases exclude other leaders",
        Replacement(elections, "hears_from_leader", lambda right: lambda step: step.server.role == LEADER),
    ),
    planted_bug(
        "a lease survives handing over",
        "leases",
        "leases exclude other leaders",
        action(
            "Transfer", afterwards(lambda step, j: {"lease": step.before.lease, "round_age": step.before.round_age})
        ),
        features=Features(leases=True, transfer=True),
    ),
    planted_bug(
        "a restarted server has not heard from a leader",
        "leases",
        "leases exclude other leaders",
        action("Restart", afterwards(lambda step, *_: {"elapsed": step.constants.election_timeout})),
        features=Features(leases=True, restarts=True),
    ),
    planted_bug(
        "applies a command again",
        "sessions",
        "exactly once",
        Replacement(rules, "is_news", lambda right: lambda last_number, number: True),
    ),
    planted_bug(
        "takes every command for a repeated one",
        "sessions",
        "exactly once",
        Replacement(rules, "is_news", lambda right: lambda last_number, number: False),
    ),
    planted_bug(
        "a snapshot without sessions",
        "sessions",
        "refines one log that only grows",
        action(
            "Install",
            afterwards(
                lambda step: (
                    {"machine": step.server.machine._replace(sessions=())}
                    if step.server.commit_index > step.before.commit_index
                    else {}
                )
            ),
        ),
    ),
    planted_bug(
        "changes the voters at once",
        "membership",
        "leader completeness",
        Replacement(commitment, "joint", lambda right: lambda *change: final(right(*change))),
    ),
    planted_bug(
        "the new voters decide alone",
        "membership",
        "leader completeness",
        *(
            Replacement(
                module, "is_quorum", lambda right: lambda configuration, agreeing: right(final(configuration), agreeing)
            )
            for module in (rules, elections, correctness_properties)
        ),
    ),
    planted_bug(
        "votes of earlier elections count",
        "election",
        "election safety",
        receiver(RequestVoteResponse, counts_any_vote),
        standing=(1, 2),
        max_messages=4,
    ),
    planted_bug(
        "a snapshot drops what follows from it",
        "snapshot",
        "committed is durable",
        Replacement(snapshots, "log_is_ok", lambda right: lambda log, index, term: False),
    ),
    planted_bug(
        "a snapshot keeps what does not follow from it",
        "snapshot",
        "terms ascend along a log",
        Replacement(snapshots, "log_is_ok", lambda right: lambda log, index, term: True),
        standing=(1, 2),
        in_turn=True,
        max_term=3,
        max_entries=1,
    ),
    planted_bug(
        "a lease answers from before the last commit",
        "lease-reads",
        "linearizable reads",
        action("LeaseRead", reads_one_entry_less),
    ),
    planted_bug(
        "a snapshot leaves the state machine as it was",
        "sessions",
        "machines follow the one log",
        action("Install", afterwards(lambda step: {"machine": step.before.machine})),
        refinement=False,
    ),
    planted_bug(
        "a candidate never stands again",
        "liveness-elections",
        "a leader emerges",
        action("Timeout", stands_once),
        values=0,
    ),
    planted_bug(
        "next index never moves back",
        "liveness-repair",
        "what is accepted commits",
        receiver(
            AppendEntriesResponse,
            afterwards(about(lambda step, said: {"next_index": step.before.next_index}, success=False)),
        ),
    ),
    planted_bug(
        "nobody promises a vote",
        "liveness",
        "a leader emerges",
        Replacement(
            elections,
            "answer_vote",
            lambda right: lambda step, said, *, granted: right(step, said, granted=granted and not said.pre_vote),
        ),
    ),
    planted_bug(
        "the commit index stays",
        "liveness",
        "what is accepted commits",
        Replacement(commitment, "commits", lambda right: lambda commit_index, *agreed: commit_index),
        values=0,
    ),
    planted_bug(
        "the joint configuration is never left",
        "liveness-membership",
        "a change of the group ends",
        Replacement(
            commitment,
            "configuration_committed",
            lambda right: lambda step: None if step.configuration.outgoing else right(step),
        ),
    ),
)
