"""Random programs of user commands, run on the state machine and the specification in lockstep."""

from __future__ import annotations

from hypothesis import HealthCheck, settings

from impl.chat.state_machine import ChatStateMachine
from model_checks.conformance.tests.lockstep_program import BothSides
from spec import chat as spec
from spec.chat import user_views

NAMES = ("ann", "bob", "cid")

TEXTS = ("hello", "hello @bob", "@Ann. @ann-! ann@bob.c", "(@cid)@bob_ and @dan")

QUICK = settings(
    max_examples=30, derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck)
)


class Program(BothSides):
    """Both sides, and the steps of a program with symbolic arguments that are always valid."""

    def __init__(self, machine_type: type[ChatStateMachine] = ChatStateMachine) -> None:
        super().__init__(machine_type)
        self.written = 0
        for name in NAMES:
            self.write(spec.CreateUser(self.txn_id(), name))
        for name in ("tea", "milk"):
            self.write(spec.CreateChat(self.user(0), self.txn_id(), name))

    def txn_id(self) -> str:
        self.written += 1
        return f"t{self.written}"

    def write(self, command) -> None:
        (reply,) = self.lockstep.apply([command])
        self.note(command, reply)

    def ask(self, query) -> None:
        self.note(query, self.lockstep.ask(query))

    def step(self, what: str, one: int, two: int, three: int) -> None:
        actor, chat = self.user(one), self.chat(two)
        match what:
            case "text":
                self.write(spec.Send(actor, chat, self.txn_id(), TEXTS[three]))
            case "reply" | "react" | "edit" | "delete":
                remark = "" if what == "delete" else TEXTS[three]
                self.write(spec.SendAbout(actor, chat, self.txn_id(), what, 2 + three, remark))
            case "profile":
                self.write(user_views.SetProfile(actor, ("", "Ann", "<b>", "B\0b")[three], TEXTS[two]))
            case "who":
                self.ask(spec.LookUpUsers(actor, (self.user(two), self.user(three), 2**64)))
                self.ask(spec.FindUser((*NAMES, "dan")[three]))
            case "dan":
                self.write(spec.CreateUser(self.txn_id(), "dan"))
            case "mentions":
                messages = spec.chat_of(self.lockstep.state.chat, chat).messages
                before = messages[-1 - three].message_id if three < len(messages) else 2**63
                self.ask(user_views.ListMentions(actor, before, three))
            case "role":
                self.write(spec.Manage(actor, chat, self.txn_id(), spec.ROLES[three % 3], self.user(two)))
            case "join":
                self.write(spec.Join(actor, chat, self.txn_id()))
            case "leave":
                self.write(spec.Leave(actor, chat, self.txn_id()))
            case "read":
                length = spec.chat_of(self.lockstep.state.chat, chat).as_of
                self.write(user_views.MoveMarker(actor, chat, length + 1 - three))
            case "look":
                self.ask(user_views.ListOwnChats(actor, spec.Page(chat * (three == 0), three)))
                self.ask(user_views.ListRoles(actor, chat))
                self.ask(user_views.ListRoles(actor, chat, spec.Page(self.user(two), three)))
                self.ask(user_views.ReadAround(actor, chat, two + three, 2 + three))
            case _:
                self.move_to_another_replica()
