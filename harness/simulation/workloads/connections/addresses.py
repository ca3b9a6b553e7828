"""The workload ``addresses``: a node that has joined without addresses learns them, while members move.

It dials the address that a member last announced, also after a restart, and else the one that another member knows. It
asks only for as long as it lacks one, and a late or malformed answer changes nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import trio

from harness.simulation.cluster.environment import SimulatedThreads
from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.disk import SimulatedDisk
from harness.simulation.workloads.connections.endpoint import CLUSTER, address_of
from harness.simulation.workloads.connections.testbed import PROMPT_S, Bed, Program, Suite, host_of
from impl.node.address_book import ANSWER_KIND, ASK_INTERVAL_S, QUESTION_KIND, AddressBook
from impl.raft.configuration import initial_configuration
from impl.runtime.config import NodeConfig
from impl.storage.peer_pins import Pins
from impl.transport.links import Address

INFORMED = 1
JOINED = 4
CONFIGURATION = initial_configuration((1, 2, 3, 4))


def _text(address: Address) -> str:
    return f"{address[0]}:{address[1]}"


class Books:
    """The address books of a member that knows all first addresses, and of one that knows only that member's."""

    def __init__(self, bed: Bed) -> None:
        self.bed = bed
        self.disk = SimulatedDisk()
        self.disk.make_directory(DATA_DIR)
        self.is_cut = False
        self.questions = 0
        self.last_answer = b""
        self.stored: dict[int, Address] = {}
        self.announced: dict[int, Address] = {}  # to the running process
        self.dialed: dict[int, Address] = {}

        self.program = Program(bed, host_of(JOINED))
        self.informed = self._open(INFORMED, (1, 2, 3))
        self.restart()

    def _open(self, node_id: int, configured: tuple[int, ...]) -> AddressBook:
        options = {
            "cluster": CLUSTER,
            "node_id": node_id,
            "data_dir": DATA_DIR,
            "http": f"{host_of(node_id)}:1",
            "peer": _text(address_of(node_id)),
            "peers": {peer: _text(address_of(peer)) for peer in configured},
        }
        config = NodeConfig.model_validate(options, context={})
        router: Any = SimpleNamespace(notify=self._carry, broadcast=partial(self._carry, INFORMED))
        threads = SimulatedThreads(self.program, lambda: 0.001)
        return AddressBook(config, router, self._dial, Pins(self.disk, DATA_DIR), threads)

    def restart(self) -> None:
        self.program.kill()
        self.program = Program(self.bed, host_of(JOINED))
        self.announced = {}
        self.joined = self._open(JOINED, (INFORMED, JOINED))
        self.program.start(self.joined.ask)
        self._dial()

    def _dial(self) -> None:
        self.dialed = self.joined.resolve([CONFIGURATION])

    def _carry(self, target: int, kind: int, body: bytes) -> None:
        if (target, kind) == (INFORMED, QUESTION_KIND):
            self.questions += 1
            self.informed.receive_question(JOINED, body)
        elif (target, kind) == (JOINED, ANSWER_KIND) and not self.is_cut:
            self.last_answer = body
            self.joined.receive_answer(INFORMED, body)

    async def check_informed(self) -> None:
        await trio.sleep(ASK_INTERVAL_S + PROMPT_S)
        expected = {peer: address_of(peer) for peer in (1, 2, 3)} | self.announced
        self.bed.expect("peer-address", "the addresses that the node dials", self.dialed, expected)
        self.questions = 0
        await trio.sleep(2 * ASK_INTERVAL_S)
        self.bed.expect("peer-address", "the questions of a node that has all addresses", self.questions, 0)


async def _set_up(bed: Bed) -> Books:
    books = Books(bed)
    await books.check_informed()
    return books


async def _announce(books: Books, *, is_valid: bool = True, has_space: bool = True) -> None:
    bed = books.bed
    peer = bed.random.randint(1, 3)
    address = address_of(bed.random.randint(10, 12))
    text = _text(address) if is_valid else bed.random.choice(("", "nowhere", ":0"))
    bed.note(f"member {peer} announces {text!r}")
    counts = is_valid and peer != INFORMED  # a configured address wins
    is_new = counts and books.stored.get(peer) != address

    operations = books.disk.operations
    books.disk.capacity_bytes = None if has_space else 0
    await books.joined.store(peer, text)
    books.disk.capacity_bytes = None
    books.joined.learn(peer, text)
    bed.expect("peer-address", "whether the node writes to its disk", books.disk.operations > operations, is_new)

    if counts:
        books.announced[peer] = address
    if counts and has_space:
        books.stored[peer] = address
    for body in (books.last_answer, bed.random.randbytes(1), bed.random.randbytes(3)):
        books.joined.receive_answer(INFORMED, body)
        books.informed.receive_question(JOINED, body)


async def _restart_unanswered(books: Books) -> None:
    books.bed.note("the node restarts, and gets no answers for a while")
    books.is_cut = True
    books.restart()
    await trio.sleep(books.bed.random.uniform(0, 3 * ASK_INTERVAL_S))
    expected = {INFORMED: address_of(INFORMED)} | books.stored
    books.bed.expect("peer-address", "the addresses that the node dials by itself", books.dialed, expected)
    books.is_cut = False


_STEPS: tuple[Callable[[Books], Awaitable[None]], ...] = (
    *[_announce] * 14,
    *[partial(_announce, is_valid=False), partial(_announce, has_space=False)] * 4,
    *[_restart_unanswered] * 4,
)

SUITES = (Suite(_set_up, _STEPS, Books.check_informed, len(_STEPS)),)
