"""The oracle's table of commands is frozen."""

from telegraft.harness.chat.oracle.commands import COMMANDS


def test_oracle_gains_no_command_and_no_kind_of_message():
    assert (len(COMMANDS), len({kind for info in COMMANDS for kind in info.kinds} - {"user"})) == (17, 21), (
        "the history oracle is frozen, because the simulator's saved plans depend on its workload: "
        "undo the change to harness/chat/oracle/commands.py, and add a row to harness/chat/workloads/api_calls.py"
    )
