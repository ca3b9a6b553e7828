"""Chooses the id with which the leader stamps each log entry, so that every assigned id keeps its group bits.

The state machine assigns ``max(last id + 1, stamp)``, which would carry into the group bits after the last sequence
number of a millisecond. So each stamp is above all ids of earlier entries, and is followed by enough unused sequence
numbers for its own entry.

The first leader after a restore draws new group bits, and later leaders keep them (see
``telegraft.impl.chat.store.epochs``).
"""

from random import Random

from telegraft.impl.chat.commands import (
    MAX_LINK_CHATS,
    CloseAccount,
    CorrectClock,
    CreateChat,
    Manage,
    RegisterByLink,
    Send,
    Write,
    in_session,
)
from telegraft.impl.chat.commands.batch_entry import BatchEntry
from telegraft.impl.chat.node.id_clock import IdClock, unapplied_commands
from telegraft.impl.chat.snowflake import (
    EPOCH_MS,
    GROUP_MAX,
    SEQUENCE_MAX,
    TIME_SHIFT,
    SnowflakeOutOfRange,
    Snowflakes,
    decode,
)
from telegraft.impl.chat.state_machine import writes_of
from telegraft.impl.node import reasons
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine


class Stamper:
    """Generates the stamps of one node."""

    def __init__(self, node: Node[AnyMachine], clock: IdClock, entropy: Random) -> None:
        self._node = node
        self._core = node.driver.core
        self._clock = clock
        self._entropy = entropy
        self._time_ms = 0  # the id time of the stamp that is being made
        self._snowflakes: Snowflakes  # replaced in each term, so that uncommitted ids do not affect later terms
        self._term = 0  # the term in which the last id was generated

    def stamp(self, command: Write | BatchEntry) -> int:
        """Reserve the ids that an entry may assign, and return the first. Raises ``NotDone``."""
        if type(command) is CorrectClock:
            self._time_ms = command.proposed_id >> TIME_SHIFT  # the clock is unavailable during a correction
        else:
            self._time_ms = self._clock.stamp_ms()

        term = self._core.term
        after_id = 0
        if term != self._term:
            after_id = self._begin_term()

        count = 1 if type(command) is Send else _max_ids_assigned(command)  # avoids a call in the common case
        try:
            stamp = self._snowflakes.next(after_id, count)
        except SnowflakeOutOfRange as error:
            raise NotDone(reasons.WRONG_CLOCK, f"the leader cannot generate an id: {error}") from error
        self._term = term
        return stamp

    def _begin_term(self) -> int:
        """Create the id generator for a new term, and return an id that all of the term's ids must exceed."""
        greatest_id = self._greatest_id()
        group = self._node.identity.group

        # Each restore from a backup begins an epoch, whose ids get a new group number to tell them from the source
        # cluster's. The first leader draws that number, and later leaders take it from the greatest id.
        epochs = self._node.machine.progress.epochs
        if epochs:
            group = decode(greatest_id).group
            if greatest_id <= epochs[-1].after_id:  # this is the first leader since the restore
                group = self._entropy.choice([other for other in range(1, GROUP_MAX + 1) if other != group])

        self._snowflakes = Snowflakes(lambda: EPOCH_MS + self._time_ms, group)
        return greatest_id | SEQUENCE_MAX  # the last entry may assign more ids of its millisecond

    def _greatest_id(self) -> int:
        """Return the greater of the last assigned id and the id proposed by the last unapplied entry."""
        progress = self._node.machine.progress
        if entries := unapplied_commands(self._node, progress.applied_index):
            return max(writes_of(entries[-1]).proposed_id, progress.last_id)
        return progress.last_id


def _max_ids_assigned(command: Write | BatchEntry) -> int:
    """Return the maximum number of ids that applying the command can assign."""
    if isinstance(command, BatchEntry):
        return max(len(command.commands), 1)
    _, request = in_session(command)
    match request:
        case CloseAccount():
            return SEQUENCE_MAX + 1  # all ids of a millisecond: closing posts a message to each of the user's chats
        case CreateChat(private=True) | Manage(kind="ban"):
            return 2  # each may post a second message
        case RegisterByLink():
            return 1 + MAX_LINK_CHATS  # the user, and a join for each chat
    return 1
