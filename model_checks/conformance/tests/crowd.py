"""A populated chat service, for tests of work that takes several log entries."""

from telegraft.model_checks.conformance.tests.lockstep_program import BothSides
from telegraft.spec import chat as spec
from telegraft.spec.chat import user_views
from telegraft.spec.chat.account_types import DoneInPart

USERS = 6


class Crowd(BothSides):
    """The first user owns a chat that all have joined and read, has written and edited there, and is in other chats."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self.lockstep.step_limit, self.count = limit, 0
        for number in range(USERS):
            self.do(spec.CreateUser("t", f"u{number}"))
        self.users = self.ann, self.bob, *_ = [self.user(number) for number in range(USERS)]
        self.tea = self.do(spec.CreateChat(self.ann, "t", "tea")).chat_id
        for user in self.users:
            direct = self.do(spec.OpenDirect(self.ann, self.txn, user)).chat_id
            other = self.do(spec.CreateChat(user, self.txn, "other")).chat_id
            self.do(spec.Join(self.ann, other, self.txn))
            self.do(spec.Join(user, self.tea, self.txn))
            for reader, chat in ((user, self.tea), (self.ann, direct), (self.ann, other)):
                self.do(user_views.MoveMarker(reader, chat, 1))
            self.do(spec.CreateUser("t" * (8 - user % 4) + f"{user}", "u0"))
            self.do(spec.Send(user, self.tea, self.txn, "@u0 @u1 " + "\N{HOT BEVERAGE}" * 60 * (user % 7)))
        self.do(spec.Manage(self.ann, self.tea, self.txn, "moderator", self.users[3]))
        self.seq = self.do(spec.Send(self.ann, self.tea, self.txn, "first, @u1")).seq
        for number in range(13):
            self.do(spec.SendAbout(self.ann, self.tea, self.txn, "edit", self.seq, f"edit {number}"))

    @property
    def txn(self) -> str:
        self.count += 1
        return f"t{self.count}"

    def do(self, command):
        (reply,) = self.lockstep.apply([command])
        return reply

    def repeat(self, command, *between):
        """Repeat a command until it is done, with other commands between its first steps. Return the last reply."""
        others, steps = list(between), 0
        while isinstance(reply := self.do(command), DoneInPart):
            self.lockstep.compare_states()
            self.lockstep.ask(user_views.ListMentions(self.bob, spec.ID_MAX, 9))
            if steps == 0:
                self.move_to_another_replica()
            if others:
                self.do(others.pop(0))
            steps += 1
        assert steps > 0
        return reply
