"""Runs the Raft algorithm and one ``StateMachine`` on trio. Start reading at ``node`` and ``state_machine``."""
