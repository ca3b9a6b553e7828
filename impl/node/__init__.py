"""Drives one Raft core and one ``StateMachine`` on trio. Start reading at ``node`` and ``state_machine``."""
