"""Base class for random programs that run on the state machine and its specification in lockstep."""

from __future__ import annotations

from typing import ClassVar

from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.snapshots import prepare_state
from model_checks.conformance.chat_lockstep import Lockstep
from spec import chat as spec

STRANGER = 77
"""An id that no user and no chat has."""


class BothSides:
    """A state machine of any class, and the specification. Subclasses have the steps of a program, in words that always
    mean something."""

    reached: ClassVar[set[str]]
    """The outcome of each kind of command, in all programs of the class: one that reached little proves little."""

    def __init_subclass__(cls) -> None:
        cls.reached = set()

    def __init__(self, machine_type: type[ChatStateMachine] = ChatStateMachine) -> None:
        self.machine_type = machine_type
        self.lockstep = Lockstep(machine_type.open(":memory:"))

    @classmethod
    def run(cls, steps) -> None:
        both = cls()
        try:
            for step in steps:
                both.step(*step)
        finally:
            both.end()

    def user(self, which: int) -> int:
        users = self.lockstep.state.chat.users
        return users[which].user_id if which < len(users) else STRANGER

    def chat(self, which: int = 0) -> int:
        chats = self.lockstep.state.chat.chats
        return chats[which].chat_id if which < len(chats) else STRANGER

    def note(self, command, reply) -> None:
        outcome = reply.reason if isinstance(reply, spec.Rejected) else type(reply).__name__
        self.reached.add(f"{type(command).__name__}: {outcome}")

    def move_to_another_replica(self) -> None:
        old = self.lockstep.machine
        with old.open_snapshot() as snapshot:
            blocks = list(snapshot.blocks())
        new = self.machine_type.open(":memory:")
        new.install(prepare_state(":memory:", blocks, new.origin))
        assert new.digest() == old.digest()
        old.close()
        self.lockstep.machine = new

    def end(self) -> None:
        if self.lockstep.agrees:
            self.lockstep.compare_states()
        self.lockstep.machine.close()
