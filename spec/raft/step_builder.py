"""Builder for one server's step: the updated server and the messages that it sends.

An action reads and changes one server, receives at most one message, and may send several. Each rule takes a ``Step``,
replaces ``step.server`` and adds messages. A failed guard raises ``Disabled`` with its description.

Without ``fsync`` every change is durable at once, as in raft.tla. With it, a step that changes the persistent state of
figure 2 writes an image to the disk, and the messages that depend on it (votes, vote requests and responses) are held
until an ``Fsync`` makes it durable. Appends may be sent earlier (dissertation 10.2.1), but a leader counts its own log,
and a candidate its own vote, only once they are durable.
"""

from typing import NamedTuple

from telegraft.spec.language import Disabled
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.rules import configuration_of, stable_index
from telegraft.spec.raft.state import (
    FOLLOWER,
    LEADER,
    NOBODY,
    Configuration,
    Id,
    Image,
    Message,
    Read,
    Response,
    Server,
)


class StepResult(NamedTuple):
    """The result of one server's action: its new state, the messages that it sent and the reads that it answered."""

    server: Server
    sent: tuple[Message, ...] = ()
    served: tuple[Read, ...] = ()  # reads that were answered


type Held = tuple[tuple[int, Message], ...]


def sort_held(held: Held) -> Held:
    """Sort the messages that wait for an fsync by the write that they wait for, then by receiver. Messages to the same
    server keep their order; no other order matters."""
    return tuple(sorted(held, key=lambda one: (one[0], one[1].dest)))


def require(condition: bool, guard: str) -> None:
    if not condition:
        raise Disabled(guard)


class Step:
    """Accumulates the effects of one action of server ``id``: its new state, sent messages and answered reads."""

    def __init__(self, constants: Constants, i: Id, server: Server, committed: int) -> None:
        self.constants = constants
        self.features = constants.features
        self.id = i
        self.before = server
        self.server = server
        self.committed = committed
        self.sent: list[Message] = []  # sent immediately
        self.gated: list[Message] = []  # sent once all writes so far are durable
        self.served: list[Read] = []

    def become(self, **changes: object) -> None:
        self.server = self.server._replace(**changes)  # type: ignore[arg-type]

    def signed(self, response: Response) -> Response:
        """Return the response with this server's incarnation."""
        return response._replace(incarnation=self.server.incarnation)

    @property
    def configuration(self) -> Configuration:
        """The configuration in force: the latest in the log, committed or not (section 6)."""
        return configuration_of(self.server.log, self.constants.configuration)

    @property
    def stable(self) -> int:
        """The index up to which the log is durable."""
        return stable_index(self.server.disk) if self.features.fsync else len(self.server.log)

    def outcome(self) -> StepResult:
        """Return the step's result. If the model has fsync, changed persistent state becomes a pending disk write, and
        messages that depend on that write are held back."""
        server = self.server
        if not self.features.fsync:
            return StepResult(server, (*self.gated, *self.sent), tuple(self.served))
        image = Image(server.current_term, server.voted_for, server.log, server.base_index)
        disk = server.disk if server.disk[-1] == image else (*server.disk, image)
        held = (*server.held, *((len(disk) - 1, message) for message in self.gated))
        released = tuple(message for writes, message in held if writes == 0)
        held = sort_held(tuple((writes, message) for writes, message in held if writes > 0))
        return StepResult(server._replace(disk=disk, held=held), (*self.sent, *released), tuple(self.served))


def follow(step: Step, term: int, leader: Id) -> None:
    """Become a follower, in this term or in a newer one (figure 2, All Servers)."""
    server = step.server
    if term > server.current_term:
        step.become(current_term=term, voted_for=NOBODY)
    if server.role == LEADER:
        step.become(
            next_index=(), match_index=(), round=0, acked=(), waiting=(), reads=(), round_age=-1, lease=0, elapsed=0
        )
    step.become(role=FOLLOWER, votes=(), leader=leader if step.constants.tracks_leader else NOBODY)
    if leader != NOBODY:
        step.become(elapsed=0)


def with_item(numbers: tuple[int, ...], j: Id, number: int) -> tuple[int, ...]:
    return (*numbers[: j - 1], number, *numbers[j:])
