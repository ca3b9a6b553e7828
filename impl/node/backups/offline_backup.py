"""Builds a backup from the best copy in one or more stopped nodes' directories, and says what it may lack.

It holds the whole log, because a node learns that an entry is committed only after the leader may have acknowledged it.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import permutations
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from telegraft.impl.node.disk.copies import (
    Copy,
    FindDatabases,
    Inventory,
    StateUnreadable,
    TimeOfCopy,
    no_databases,
    no_time,
    ranked_copies,
)
from telegraft.impl.raft.configuration import all_voters
from telegraft.impl.raft.divergence import conflict
from telegraft.impl.raft.messages import Base, NodeId
from telegraft.impl.raft.quorum import has_majority
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import NotFormatted, StorageError
from telegraft.impl.storage.identity import Identity, lock_directory
from telegraft.impl.storage.incarnation_file import is_same_directory
from telegraft.impl.storage.repair.quarantine import read_owner
from telegraft.impl.storage.spans import Position

CHOOSE_HISTORY = (
    "Nothing was changed. Choose the history to keep, move the other's data directories away, and recover "
    "into a new file"
)


class PartialCopy(StorageError):
    """Entries that a node had stored have no usable copy."""


class Recovered(NamedTuple):
    """What a backup of stopped nodes holds."""

    term: int
    last_index: int
    losses: tuple[str, ...]
    """A sentence for each way in which acknowledged writes may be missing or changed. Empty if none is up to the
    moment when the first directory was stopped or copied. A volume snapshot cannot show that later writes are lost."""


@contextmanager
def inventories_of(
    disk: Disk,
    directories: Sequence[Path],
    databases_in: Callable[[Path], FindDatabases] = lambda _: no_databases,
    owner_of: Callable[[Disk, Path], Identity] = read_owner,
    time_of: TimeOfCopy = no_time,
) -> Iterator[list[Inventory]]:
    """Lock and read the directories of nodes of one cluster. Raises ``StorageError`` or ``ConfigError``."""
    with ExitStack() as stack:
        inventories = []
        for directory in {path.resolve(): path for path in directories}.values():
            try:
                identity = owner_of(disk, directory)
            except NotFormatted as error:
                raise ConfigError(f"{directory} is not the data directory of a node: check the path") from error
            stack.callback(lock_directory(disk, directory).release)
            inventories.append(Inventory(disk, directory, identity, databases_in(directory), time_of))
        _check_one_cluster(inventories)
        _check_one_history(inventories)
        yield inventories


def _check_one_cluster(inventories: Sequence[Inventory]) -> None:
    """Raise ``ConfigError`` for directories of different clusters, whose entries would seem to continue each other."""
    used = [inventory for inventory in inventories if inventory.reached.log_index]
    for other in used[1:]:
        first_ids = {pin.directory_id for pin in used[0].pins}
        other_ids = {pin.directory_id for pin in other.pins}
        are_strangers = bool(first_ids and other_ids) and first_ids.isdisjoint(other_ids)
        if are_strangers or other.identity.cluster != used[0].identity.cluster:
            raise ConfigError(
                f"{used[0].directory} and {other.directory} come from different clusters, or from before and after a "
                "restore: leave one of them out. Nothing was changed"
            )


def _check_one_history(inventories: Sequence[Inventory]) -> None:
    """Raise ``ConfigError`` if the nodes have committed different entries. No rule can say which to give up."""
    copies = all_copies(inventories)
    best_end = copies[0].end
    best = [copy for copy in copies if copy.end == best_end]  # one that starts from an earlier state shows more terms
    for one, other in permutations(inventories, 2):
        would_lose = other.reached >= best_end and any(map(one.contradicts, best))
        has_diverged = one.integrity.diverged and not other.integrity.diverged and other.reached > one.reached
        if would_lose or has_diverged or conflict(one.integrity.landmarks, other.integrity.landmarks):
            raise ConfigError(
                f"{one.directory} and {other.directory} have different histories, as after a rollback. The first ends "
                f"at {one.describe(Position.of(one.end))}, and the second at {other.describe(Position.of(other.end))}. "
                f"{CHOOSE_HISTORY}"
            )


def all_copies(inventories: Sequence[Inventory]) -> list[Copy]:
    """Return the copies that the directories give together, the best first."""
    states = [state for inventory in inventories for state in inventory.states]
    spans = [span for inventory in inventories for span in inventory.spans]
    return ranked_copies(states, spans)


def save_best_copy(
    inventories: Sequence[Inventory], save: Callable[[Copy, Base], object], *, accepts_partial: bool
) -> Recovered:
    """Call ``save`` with the best copy and its last entry, and with the next best if it raises ``StateUnreadable``.

    Raises ``PartialCopy`` if no entry is left, or if stored entries are missing and the caller does not accept that.
    """
    newest = max(inventories, key=lambda inventory: inventory.reached)
    places = ", ".join(str(inventory.directory) for inventory in inventories)

    for copy in all_copies(inventories):
        term, index = copy.end
        if not index:
            break
        if copy.end < newest.reached and not accepts_partial:
            loss = known_loss(describe_entry(index, newest.time_of(copy)), newest)
            raise PartialCopy(
                f"{places} holds only a partial copy. {loss} Back up another node, or recover "
                "what is left: `telegraft recover`, or recover() for an embedded node"
            )
        with suppress(StateUnreadable):
            save(copy, replace(_latest_end(inventories), index=index, term=term))
            return Recovered(term, index, tuple(losses_of(copy, inventories)))
    raise PartialCopy(f"no usable copy of the state is left in {places}: use another node, or restore a backup")


def _latest_end(inventories: Sequence[Inventory]) -> Base:
    return max((inventory.end for inventory in inventories), key=Position.of)


def known_loss(last_kept: str, newest: Inventory) -> str:
    """Describe the loss of what a node had after the entry ``last_kept``, which ``describe_entry`` has named."""
    return f"The writes after {last_kept} are lost: {newest.directory} had reached {newest.describe(newest.reached)}."


def losses_of(copy: Copy, inventories: Sequence[Inventory]) -> Iterator[str]:
    """Yield the sentences of ``Recovered.losses`` for a backup of this copy."""
    newest = max(inventories, key=lambda inventory: inventory.reached)
    marks = [mark for inventory in inventories for mark in inventory.integrity.marks.values()]
    committed_index = max((mark.index for mark in marks), default=0)
    last_kept = describe_entry(copy.end.log_index, newest.time_of(copy))
    if copy.end < newest.reached:
        yield known_loss(last_kept, newest)
    elif copy.end.log_index < committed_index:
        yield f"The writes after {last_kept} are lost: a peer had committed {describe_entry(committed_index, None)}."
    elif unaccounted := _unaccounted_majority(inventories, inventories):
        reason = _why_unaccounted(unaccounted, inventories)
        yield f"Any writes after {last_kept} are lost. There may have been some, because {reason}."

    if copy.state.database is not None:
        last_applied = describe_entry(copy.state.position.log_index, newest.time_of(Copy(copy.state, [])))
        yield (
            f"The state up to {last_applied} comes from {copy.state.database}, which has no "
            "checksums, so a damaged text in it would go unnoticed."
        )
    for inventory in inventories:
        if inventory.integrity.unrepaired:
            yield f"The log in {inventory.integrity.unrepaired} was damaged, and {inventory.integrity.unrepaired_loss}."


def _why_unaccounted(node_ids: Sequence[NodeId], inventories: Sequence[Inventory]) -> str:
    intact = _intact_members(inventories, inventories)
    older = ", ".join(f"node {node_id}" for node_id in node_ids if node_id in intact)
    unknown = ", ".join(f"node {node_id}" for node_id in node_ids if node_id not in intact)
    reasons = []
    if unknown:
        reasons.append(f"the end of the log is unknown for {unknown} (directory absent, damaged or replaced)")
    if older:
        reasons.append(f"the data of {older} is an older copy (a peer had seen later progress)")
    return ", and ".join(reasons)


def lacks_only_later_writes(inventories: Sequence[Inventory], recovered: Recovered) -> bool:
    """Return whether the directories of all voters are here and intact, and were at worst copied too early.

    Volume snapshots that are taken seconds apart are such a case: the last one shows that the others are outdated.
    """
    voters = set(all_voters(_latest_end(inventories).configuration))
    if not voters or not voters <= _intact_members(inventories, inventories):
        return False
    end = Position(recovered.term, recovered.last_index)
    if any(inventory.damage or inventory.reached > end for inventory in inventories):
        return False
    return not all(_is_outdated(inventory, inventories) for inventory in inventories)


def complete_until_ms(inventories: Sequence[Inventory], recovered: Recovered) -> int | None:
    """Return a Unix time up to which a recovery holds every acknowledged write, if one is known.

    The directories may be copies from different moments. The time of the last entry will not do: a deposed leader may
    have proposed it after its successor had acknowledged writes that no copy holds.
    """
    assert not recovered.losses or lacks_only_later_writes(inventories, recovered)
    end = Position(recovered.term, recovered.last_index)
    best = next(copy for copy in all_copies(inventories) if copy.end == end)
    time_of = inventories[0].time_of

    # An applied entry is committed, so it follows all that was acknowledged when it was proposed. That does not hold
    # for a node that was rolled back and then went on running.
    current = [inventory for inventory in inventories if not _is_outdated(inventory, inventories)]
    states = [state for inventory in current for state in inventory.states if not best.excludes(state.position)]
    applied = max(states, key=lambda state: state.position)
    until_ms = time_of(Copy(applied, [])) or 0

    # A directory was copied after its own last write. Those copied since some time must meet every majority.
    last_writes_ms = [time_of(inventory.copies()[0]) or 0 for inventory in inventories]
    for time_ms in last_writes_ms:
        later = [one for one, last_ms in zip(inventories, last_writes_ms, strict=True) if last_ms >= time_ms]
        if not _unaccounted_majority(later, inventories):
            until_ms = max(until_ms, time_ms)

    # A database's time has no checksum.
    return min(until_ms, time_of(best) or 0) or None


def _is_outdated(inventory: Inventory, witnesses: Sequence[Inventory]) -> bool:
    """Return whether a peer has seen a node get further than its directory shows, as after a rollback."""
    for witness in witnesses:
        mark = witness.integrity.marks.get(inventory.identity.node_id)
        if mark is not None and (mark.index > inventory.end.index or 0 < inventory.integrity.runs < mark.runs):
            return True
    return False


def _is_replaced(inventory: Inventory, witnesses: Sequence[Inventory]) -> bool:
    """Return whether a directory may have been formatted again."""
    own = inventory.own_pin
    for witness in witnesses:
        if own is not None and any(pin.key == own.key and pin.directory_id != own.directory_id for pin in witness.pins):
            return True
    return not inventory.end.index


def _intact_members(candidates: Sequence[Inventory], inventories: Sequence[Inventory]) -> set[NodeId]:
    """Return the members whose own directory is among ``candidates``, with all the entries that it once had."""
    configuration = _latest_end(inventories).configuration
    intact = set()
    for inventory in candidates:
        member = configuration.member(inventory.identity.node_id)
        if member is None or inventory.may_lack_end or _is_replaced(inventory, inventories):
            continue
        if is_same_directory(member.incarnation, inventory.identity.incarnation):
            intact.add(member.node_id)
    return intact


def _unaccounted_majority(current: Sequence[Inventory], inventories: Sequence[Inventory]) -> list[NodeId]:
    """Return the voters whose last entries none of ``current`` shows, if they are enough to have committed more."""
    configuration = _latest_end(inventories).configuration
    if not configuration.voters:
        return sorted({inventory.identity.node_id for inventory in inventories})

    up_to_date = [inventory for inventory in current if not _is_outdated(inventory, inventories)]
    unaccounted = set(all_voters(configuration)) - _intact_members(up_to_date, inventories)

    # A joint configuration may have been undone or completed since, so each half counts by itself.
    halves = filter(None, (configuration.voters, configuration.outgoing))
    return sorted(unaccounted) if any(has_majority(voters, unaccounted) for voters in halves) else []
