"""Chooses the id with which the leader stamps each log entry, so that every assigned id keeps its group bits.

The state machine assigns ``max(last id + 1, stamp)``, which would carry into the group bits after the last sequence
number of a millisecond. So each stamp is above all ids of earlier entries, and is followed by enough unused sequence
numbers for its own entry.

The first leader after a restore draws new group bits, and later leaders keep them (see ``impl.chat.store.epochs``).
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from impl.chat.commands import CloseAccount, CorrectClock, CreateChat, Manage, Send, Write, in_session
from impl.chat.commands.batch_entry import BatchEntry
from impl.chat.node.id_clock import IdClock, unapplied_commands
from impl.chat.snowflake import EPOCH_MS, GROUP_MAX, SEQUENCE_MAX, TIME_SHIFT, SnowflakeOutOfRange, Snowflakes, decode
from impl.chat.state_machine import writes_of
from impl.node import reasons
from impl.node.node import Node
from impl.node.service import NotDone

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine


class Stamper:
    """Generates the stamps of one node."""

    def __init__(self, node: Node[AnyMachine], clock: IdClock, entropy: Random) -> None:
        self._node = node
        self._core = node.driver.core
        self._clock = clock
        self._entropy = entropy
        self._time_ms = 0  # the id time of the stamp that is being made
        self._snowflakes: Snowflakes  # of one term: a stamp that was never committed must not hold back later ones
        self._term = 0  # of the last stamp

    def stamp(self, command: Write | BatchEntry) -> int:
        """Reserve the ids that an entry may assign, and return the first. Raises ``NotDone``."""
        if type(command) is CorrectClock:
            self._time_ms = command.proposed_id >> TIME_SHIFT
        else:
            self._time_ms = self._clock.stamp_ms()

        term = self._core.term
        after = 0
        if term != self._term:
            after = self._begin_term()

        count = 1 if type(command) is Send else _most_ids(command)  # spares a plain message the call
        try:
            stamp = self._snowflakes.next(after, count)
        except SnowflakeOutOfRange as error:
            raise NotDone(reasons.WRONG_CLOCK, f"the leader cannot generate an id: {error}") from error
        self._term = term
        return stamp

    def _begin_term(self) -> int:
        """Choose the group bits of this term's stamps, and return an id that the first stamp must exceed."""
        greatest_id = self._greatest_id()
        group = self._node.identity.group
        if epochs := self._node.machine.progress.epochs:
            group = decode(greatest_id).group
            if greatest_id <= epochs[-1].after_id:  # this is the first leader since the restore
                group = self._entropy.choice([other for other in range(1, GROUP_MAX + 1) if other != group])
        self._snowflakes = Snowflakes(lambda: EPOCH_MS + self._time_ms, group)
        return greatest_id | SEQUENCE_MAX  # the last entry may assign more ids of its millisecond

    def _greatest_id(self) -> int:
        """Return an id from the last millisecond that earlier leaders have used."""
        progress = self._node.machine.progress
        if entries := unapplied_commands(self._node, progress.applied_index):
            return max(writes_of(entries[-1]).proposed_id, progress.last_id)
        return progress.last_id


def _most_ids(command: Write | BatchEntry) -> int:
    """Return the most ids that a command can assign. Closing an account posts a message to each of its chats."""
    if isinstance(command, BatchEntry):
        return max(len(command.commands), 1)
    _, request = in_session(command)
    match request:
        case CloseAccount():
            return SEQUENCE_MAX + 1
        case CreateChat(private=True) | Manage(kind="ban"):
            return 2  # each may post a second message
    return 1
