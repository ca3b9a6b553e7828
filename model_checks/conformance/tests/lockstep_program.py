"""Base classes for examples that run on the state machine and its specification in lockstep."""

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.snapshots import prepare_state
from telegraft.model_checks.conformance.chat_lockstep import Lockstep
from telegraft.spec import chat as spec


class BothSides:
    """A state machine in memory, and the specification."""

    def __init__(self) -> None:
        self.lockstep = Lockstep(ChatStateMachine.open(":memory:"))

    def user(self, which: int) -> int:
        return self.lockstep.state.chat.users[which].user_id

    def chat(self, which: int = 0) -> int:
        return self.lockstep.state.chat.chats[which].chat_id

    def move_to_another_replica(self) -> None:
        old = self.lockstep.machine
        with old.open_snapshot() as snapshot:
            blocks = list(snapshot.blocks())
        new = ChatStateMachine.open(":memory:")
        new.install(prepare_state(":memory:", blocks, new.origin))
        assert new.digest() == old.digest()
        old.close()
        self.lockstep.machine = new

    def end(self) -> None:
        if self.lockstep.agrees:
            self.lockstep.compare_states()
        self.lockstep.machine.close()


class ThreeUsers(BothSides):
    """Ann, Bob and Cid, and Ann's two chats. The others have joined the first, ``tea``."""

    def __init__(self, rules_version=spec.RULES_V11) -> None:
        super().__init__()
        self.lockstep.rules_version = rules_version
        for name in ("ann", "bob", "cid"):
            self.write(spec.CreateUser(self.txn_id(), name))
        self.ann, self.bob, self.cid = map(self.user, range(3))

        for name in ("tea", "milk"):
            self.write(spec.CreateChat(self.ann, self.txn_id(), name))
        self.tea = self.chat(0)
        for user in (self.bob, self.cid):
            self.write(spec.Join(user, self.tea, self.txn_id()))

    def txn_id(self) -> str:
        return f"t{self.lockstep.last_index}"

    def write(self, command) -> None:
        self.lockstep.apply([command])

    def close(self) -> None:
        self.end()
