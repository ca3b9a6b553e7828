"""Contract for client sessions: a command is applied once, however often it appears in the log.

The core has no sessions, so the specification's rule is compared with its definition. The chat uses transaction ids
instead, which ``conformance.chat_lockstep`` checks.
"""

from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.spec.raft import rules
from telegraft.spec.raft.state import Command, Entry, Machine


@contract(
    "dissertation 6.3",
    bug(
        "applies-a-repetition",
        rules,
        "is_new_command",
        lambda original: lambda last_number, number: original(last_number, number + 1),
    ),
)
def session(last: int, a: int, b: int, c: int, mine_a: bool, mine_b: bool, mine_c: bool) -> bool:
    """Of three commands from two clients, exactly those are applied whose number exceeds the client's earlier ones.

    pre: 0 <= last and 1 <= a and 1 <= b and 1 <= c
    post: _
    """
    commands = [Command(1 if mine else 2, number) for number, mine in ((a, mine_a), (b, mine_b), (c, mine_c))]
    before = Machine(sessions=((1, last),))
    after = rules.apply_entries(before, [Entry(1, command) for command in commands])
    expected = []
    for position, command in enumerate(commands):
        earlier = [other.number for other in commands[:position] if other.client == command.client]
        greatest = max([last if command.client == 1 else 0, *earlier])
        if command.number > greatest:
            expected.append(command)
    return list(after.effects) == expected
