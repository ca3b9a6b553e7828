"""Bugs injected into the Raft specification, each with a model that exposes it and the property that it violates.

Every safety and liveness property of ``telegraft.spec.raft.correctness_properties`` is violated by at least one bug.
Most bugs wrap a rule with ``change_after`` or ``change_before``. Forked search workers inherit the injected bug.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from telegraft.model_checks.mutants import Bug, Original, Replacement, Wrapper, wrap
from telegraft.spec.raft import (
    commitment,
    correctness_properties,
    elections,
    reads,
    replication,
    rules,
    server_actions,
    snapshots,
)
from telegraft.spec.raft.constants import Features
from telegraft.spec.raft.rules import final
from telegraft.spec.raft.state import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    NOBODY,
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    RequestVoteRequest,
    RequestVoteResponse,
)
from telegraft.spec.raft.step_builder import Step, require, with_item


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecificationBug(Bug):
    """A bug injected into a specification, with the model profile that exposes it and the property that it violates."""

    profile: str
    violates: str
    bounds: frozendict[str, Any]  # overrides of the profile's constants


def mutant(name: str, profile: str, violates: str, *replaces: Replacement, **bounds: object) -> SpecificationBug:
    effect = f"In the specification: {name}."
    return SpecificationBug(name, effect, replaces, profile=profile, violates=violates, bounds=frozendict(bounds))


Change = Callable[..., dict[str, object]]
"""Returns the server fields to change, given the step and the rule's arguments."""


def change_after(change: Change) -> Wrapper:
    def rule(original: Original, step: Step, *arguments: Any, **named: Any) -> Any:
        result = original(step, *arguments, **named)
        step.become(**change(step, *arguments))
        return result

    return rule


def change_before(change: Change) -> Wrapper:
    def rule(original: Original, step: Step, *arguments: Any, **named: Any) -> Any:
        step.become(**change(step, *arguments))
        return original(step, *arguments, **named)

    return rule


def action(name: str, wrapper: Wrapper) -> Replacement:
    return Replacement(server_actions, "RULES", lambda rules: {**rules, name: partial(wrapper, rules[name])})


def receiver(kind: type, wrapper: Wrapper) -> Replacement:
    return Replacement(
        server_actions, "RECEIVERS", lambda receivers: {**receivers, kind: partial(wrapper, receivers[kind])}
    )


# --- faulty rules that need more than a line -------------------------------------------------------------------------


def forgets_earlier_vote(original: Original, term: int, candidate: int, now: int, _vote: int, up_to_date: bool) -> Any:
    return original(term, candidate, now, NOBODY, up_to_date)


def commits_too_early(step: Step, message: Any) -> dict[str, object]:
    if not isinstance(message, AppendEntriesRequest) or message.term < step.server.current_term:
        return {}
    return {"commit_index": max(step.server.commit_index, min(message.commit_index, len(step.server.log)))}


def copies_commit_index(step: Step, message: AppendEntriesRequest) -> dict[str, object]:
    response = step.gated[-1]
    if not isinstance(response, AppendEntriesResponse) or not response.success:
        return {}
    return {"commit_index": min(message.commit_index, response.match_index)}


def acknowledges_whole_log(original: Original, step: Step, message: InstallSnapshot) -> None:
    server = step.server
    step.gated.append(
        InstallSnapshotResponse(step.id, message.source, server.current_term, len(server.log), message.round)
    )


def on_response(handle: Callable[[Step, AppendEntriesResponse], dict[str, object]], *, success: bool) -> Replacement:
    """Return a patch that makes a leader also apply ``handle``'s field changes after each append response of its own
    term whose outcome equals ``success``."""

    def change(step: Step, message: AppendEntriesResponse) -> dict[str, object]:
        is_current = step.server.role == LEADER and message.term == step.server.current_term
        return handle(step, message) if is_current and message.success is success else {}

    return receiver(AppendEntriesResponse, change_after(change))


def acknowledges_unsynced_entries(
    original: Original, step: Step, message: AppendEntriesRequest, *, success: bool, match_index: int
) -> None:
    count = len(step.sent)
    original(step, message, success=success, match_index=match_index)
    step.sent[count:] = [one._replace(match_index=match_index) for one in step.sent[count:]]  # type: ignore[call-arg]


def sends_before_fsync(original: Original, step: Step) -> Any:
    step.sent += step.gated
    step.gated = []
    return original(step)


def counts_any_vote(original: Original, step: Step, message: RequestVoteResponse) -> None:
    term = step.server.current_term
    if step.server.role == CANDIDATE and message.term <= term:
        message = message._replace(term=term, round=term)
    original(step, message)


def long_lease(step: Step) -> dict[str, object]:
    begins = step.before.round_age >= 0 > step.server.round_age or step.server.lease > step.before.lease
    return {"lease": step.constants.election_timeout + 1} if begins else {}


def campaigns_once(original: Original, step: Step) -> None:
    require(step.server.role == FOLLOWER, "a leader does not wait for another one")
    original(step)


def reads_one_entry_less(original: Original, step: Step) -> None:
    original(step)
    step.served[-1] = step.served[-1]._replace(read_index=step.server.commit_index - 1)


# --- the bugs --------------------------------------------------------------------------------------------------------

SPECIFICATION_BUGS: tuple[SpecificationBug, ...] = (
    mutant(
        "votes twice in a term",
        "election",
        "one vote per term",
        wrap(elections, "grants_vote", forgets_earlier_vote),
    ),
    mutant(
        "half of the voters are a majority",
        "election",
        "election safety",
        wrap(
            rules,
            "is_majority",
            lambda original, voters, agreeing: len(set(voters) & set(agreeing)) >= len(voters) // 2,
        ),
    ),
    mutant(
        "a leader replaces its last entry",
        "replication",
        "leader append-only",
        wrap(replication, "append", change_before(lambda step, value: {"log": step.server.log[:-1]})),
        values=2,
    ),
    mutant(
        "entries are taken wherever they follow anything",
        "replication",
        "log matching",
        wrap(replication, "log_is_ok", lambda original, log, index, term: index <= len(log)),
        max_term=4,
        in_turn=True,
        features=Features(),
    ),
    mutant(
        "entries in conflict are kept",
        "replication",
        "committed is durable",
        wrap(
            replication,
            "with_entries",
            lambda original, log, index, entries: log + entries[max(len(log) - index, 0) :],
        ),
    ),
    mutant(
        "a shorter log is as good",
        "replication",
        "leader completeness",
        wrap(
            elections,
            "is_up_to_date",
            lambda original, term, index, own_term, own_index: original(term, own_index, own_term, own_index),
        ),
    ),
    mutant(
        "commits entries of older terms by counting",
        "replication",
        "leader completeness",
        wrap(
            commitment,
            "next_commit_index",
            lambda original, commit_index, agreed, term, now: original(commit_index, agreed, now, now),
        ),
        max_term=5,
        in_turn=True,
        max_log=1,
        features=Features(),
    ),
    mutant(
        "follower commits before it compares the logs",
        "replication",
        "state machine safety",
        wrap(replication, "accept_leader", change_after(commits_too_early)),
        max_term=4,
    ),
    mutant(
        "follower commits what it does not have",
        "election",
        "committed within the log",
        wrap(
            replication,
            "set_commit_index",
            lambda original, step, index: step.become(commit_index=step.server.commit_index + 1),
        ),
    ),
    mutant(
        "leader counts itself before its fsync",
        "crash-fsync",
        "committed is durable",
        wrap(Step, "stable", lambda original, step: len(step.server.log)),
    ),
    mutant(
        "answers before the fsync",
        "crash-fsync",
        "committed is durable",
        wrap(Step, "outcome", sends_before_fsync),
    ),
    mutant(
        "answers when an earlier write is durable",
        "crash-fsync",
        "committed is durable",
        action(
            "Fsync",
            change_before(
                lambda step, writes: {"held": tuple((max(n - 1, 0), message) for n, message in step.server.held)}
            ),
        ),
        standing=(1,),
        max_restarts=0,
    ),
    mutant(
        "a heartbeat's answer tells what is in memory",
        "crash-fsync",
        "committed is durable",
        wrap(replication, "respond_to_append", acknowledges_unsynced_entries),
        servers=2,
    ),
    mutant(
        "a candidate does not vote for itself",
        "election",
        "candidates voted for themselves",
        wrap(elections, "start_election", change_after(lambda step: {"voted_for": step.before.voted_for})),
    ),
    mutant(
        "forgets without a snapshot",
        "snapshot",
        "base within the snapshot",
        action(
            "Compact",
            change_after(
                lambda step, *_: {"snapshot_index": step.before.snapshot_index, "snapshot": step.before.snapshot}
            ),
        ),
    ),
    mutant(
        "next index at the match index",
        "replication",
        "next above match",
        on_response(
            lambda step, message: {
                "next_index": with_item(
                    step.server.next_index, message.source, max(step.server.match_index[message.source - 1], 1)
                )
            },
            success=True,
        ),
    ),
    mutant(
        "takes an older term over",
        "election",
        "term never goes back",
        receiver(
            RequestVoteRequest,
            change_before(
                lambda step, message: {"current_term": message.term} if message.term < step.server.current_term else {}
            ),
        ),
    ),
    mutant(
        "forgets its vote when it follows",
        "election",
        "one vote per term",
        wrap(replication, "follow", change_after(lambda step, term, leader: {"voted_for": NOBODY})),
    ),
    mutant(
        "forgets its vote when it restarts",
        "crash-fsync",
        "durable promises stand",
        action("Restart", change_after(lambda step, *_: {"voted_for": NOBODY})),
        features=Features(restarts=True),
    ),
    mutant(
        "follower's commit index follows old messages",
        "replication",
        "commit index never goes back",
        receiver(AppendEntriesRequest, change_after(copies_commit_index)),
    ),
    mutant(
        "match index follows old answers",
        "replication",
        "match index never goes back",
        on_response(
            lambda step, message: {
                "match_index": with_item(step.server.match_index, message.source, message.match_index)
            },
            success=True,
        ),
    ),
    mutant(
        "reads without an entry of its term",
        "reads",
        "linearizable reads",
        wrap(reads, "has_committed", lambda original, step: True),
    ),
    mutant(
        "reads without asking a quorum",
        "reads",
        "linearizable reads",
        wrap(reads, "quorum_index", lambda original, configuration, reached: max(reached)),
    ),
    mutant(
        "a lease as long as the election timeout",
        "leases",
        "leases exclude other leaders",
        wrap(reads, "confirm_reads", change_after(long_lease)),
        wrap(replication, "confirm_reads", change_after(long_lease)),
    ),
    mutant(
        "votes against a lease",
        "leases",
        "leases exclude other leaders",
        wrap(elections, "hears_from_leader", lambda original, step: step.server.role == LEADER),
    ),
    mutant(
        "a lease survives handing over",
        "lease-transfer",
        "leases exclude other leaders",
        action(
            "Transfer", change_after(lambda step, j: {"lease": step.before.lease, "round_age": step.before.round_age})
        ),
    ),
    mutant(
        "a lease is renewed after handing over",
        "lease-transfer",
        "leases exclude other leaders",
        action("Transfer", change_after(lambda step, j: {"round_age": -1})),
    ),
    mutant(
        "asks for votes before the fsync",
        "unsynced-terms",
        "promises are backed",
        wrap(Step, "outcome", sends_before_fsync),
    ),
    mutant(
        "a deposed leader keeps its reads",
        "deposed-reads",
        "servers are well formed",
        wrap(replication, "follow", change_after(lambda step, term, leader: {"reads": step.before.reads})),
    ),
    mutant(
        "a follower takes requests",
        "late-votes",
        "forbidden actions are disabled",
        action("ClientRequest", lambda original, step, value: commitment.append(step, value)),
    ),
    mutant(
        "a restarted server has not heard from a leader",
        "lease-expiry",
        "leases exclude other leaders",
        action("Restart", change_after(lambda step, *_: {"elapsed": step.constants.election_timeout})),
    ),
    mutant(
        "applies a command again",
        "sessions",
        "exactly once",
        wrap(rules, "is_new_command", lambda original, last_number, number: True),
    ),
    mutant(
        "takes every command for a repeated one",
        "sessions",
        "exactly once",
        wrap(rules, "is_new_command", lambda original, last_number, number: False),
    ),
    mutant(
        "a snapshot without sessions",
        "sessions",
        "refines one log that only grows",
        action(
            "Install",
            change_after(
                lambda step: (
                    {"machine": step.server.machine._replace(sessions=())}
                    if step.server.commit_index > step.before.commit_index
                    else {}
                )
            ),
        ),
    ),
    mutant(
        "changes the voters at once",
        "membership",
        "leader completeness",
        wrap(commitment, "joint", lambda original, *change: final(original(*change))),
    ),
    mutant(
        "the new voters decide alone",
        "membership",
        "leader completeness",
        *(
            wrap(
                module,
                "is_quorum",
                lambda original, configuration, agreeing: original(final(configuration), agreeing),
            )
            for module in (rules, elections, correctness_properties)
        ),
    ),
    mutant(
        "votes of earlier elections count",
        "election",
        "election safety",
        receiver(RequestVoteResponse, counts_any_vote),
        standing=(1, 2),
        max_messages=4,
    ),
    mutant(
        "a snapshot drops what follows from it",
        "snapshot",
        "committed is durable",
        wrap(snapshots, "log_is_ok", lambda original, log, index, term: False),
    ),
    mutant(
        "a snapshot keeps what does not follow from it",
        "snapshot",
        "terms ascend along a log",
        wrap(snapshots, "log_is_ok", lambda original, log, index, term: True),
        standing=(1, 2),
        in_turn=True,
        max_term=3,
        max_entries=1,
    ),
    mutant(
        "acknowledges entries after a snapshot",
        "obsolete-snapshot",
        "promises are backed",
        wrap(snapshots, "respond_to_snapshot", acknowledges_whole_log),
    ),
    mutant(
        "a lease answers from before the last commit",
        "lease-reads",
        "linearizable reads",
        action("LeaseRead", reads_one_entry_less),
    ),
    mutant(
        "a snapshot leaves the state machine as it was",
        "sessions",
        "machines follow the one log",
        action("Install", change_after(lambda step: {"machine": step.before.machine})),
        refinement=False,
    ),
    mutant(
        "a candidate never stands again",
        "liveness-elections",
        "a leader emerges",
        action("Timeout", campaigns_once),
        values=0,
    ),
    mutant(
        "next index never moves back",
        "liveness-repair",
        "what is accepted commits",
        on_response(lambda step, message: {"next_index": step.before.next_index}, success=False),
    ),
    mutant(
        "nobody promises a vote",
        "liveness",
        "a leader emerges",
        wrap(
            elections,
            "respond_to_vote",
            lambda original, step, message, *, granted: original(
                step, message, granted=granted and not message.pre_vote
            ),
        ),
    ),
    mutant(
        "the commit index stays",
        "liveness",
        "what is accepted commits",
        wrap(commitment, "next_commit_index", lambda original, commit_index, *agreed: commit_index),
        values=0,
    ),
    mutant(
        "the joint configuration is never left",
        "liveness-membership",
        "a change of the group ends",
        wrap(
            commitment,
            "configuration_committed",
            lambda original, step: None if step.configuration.outgoing else original(step),
        ),
    ),
    mutant(
        "a forgetful server keeps its incarnation",
        "forgotten-vote",
        "durable promises stand",
        action("Forget", change_after(lambda step, *remains: {"has_forgotten": False})),
    ),
    mutant(
        "a new incarnation responds as its predecessor",
        "forgotten-entry",
        "leader completeness",
        wrap(Step, "signed", lambda original, step, response: response),
        links=((1, 3),),
    ),
    mutant(
        "counts the vote of any incarnation",
        "forgotten-vote",
        "election safety",
        wrap(elections, "is_from_named_incarnation", lambda original, step, response: True),
    ),
    mutant(
        "counts the entries of any incarnation",
        "forgotten-entry",
        "committed is durable",
        wrap(replication, "is_from_named_incarnation", lambda original, step, response: True),
    ),
    mutant(
        "a new incarnation stands in its predecessor's place",
        "forgotten-entry",
        "leader completeness",
        wrap(elections, "names_another_incarnation", lambda original, step, configuration: False),
    ),
)
