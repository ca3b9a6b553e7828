"""Contract for joint-consensus membership changes."""

from telegraft.impl.raft import configuration as implementation
from telegraft.impl.raft.messages import Configuration, Member
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.spec.raft import rules, state

SERVERS = (1, 2, 3, 4)
ABSENT, LEARNER, VOTER = range(3)

OWN = Configuration(tuple(Member(server) for server in SERVERS), (1, 2, 3))  # server 4 is a learner
SPEC = state.Configuration((1, 2, 3), (), (4,))


@contract(
    "paper section 6",
    bug(
        "straight-to-the-new-group",
        implementation,
        "changed",
        lambda original: lambda *change: implementation.final(original(*change)),
    ),
)
def change(s1: int, s2: int, s3: int, s4: int) -> bool:
    """Any change to the roles of four servers gives the specification's joint and final configurations.

    Roles: 0 removed, 1 learner, 2 voter. One difference is allowed: a learner removed together with a change of voters
    stays a member until the joint configuration ends, whereas the specification removes it at once.

    pre: 0 <= s1 <= 2 and 0 <= s2 <= 2 and 0 <= s3 <= 2 and 0 <= s4 <= 2
    pre: s1 == 2 or s2 == 2 or s3 == 2 or s4 == 2
    post: _
    """
    parts = list(zip(SERVERS, (s1, s2, s3, s4), strict=True))
    voters = tuple(server for server, part in parts if part == VOTER)
    learners = tuple(server for server, part in parts if part == LEARNER)
    begun = implementation.changed(OWN, [Member(server) for server, part in parts if part != ABSENT], voters)
    expected = rules.joint(SPEC, voters, learners)
    stays = (4,) if s4 == ABSENT and expected.outgoing else ()
    if (begun.voters, begun.outgoing) != (expected.voters, expected.outgoing):
        return False
    if members(begun) != rules.all_members(expected) + stays:
        return False
    ended = implementation.final(begun) if begun.joint else begun
    last = rules.final(expected)
    return (ended.voters, ended.outgoing, members(ended)) == (last.voters, (), rules.all_members(last))


def members(configuration: Configuration) -> tuple[int, ...]:
    return tuple(member.node_id for member in configuration.members)
