"""``telegraft recover``: starts a cluster without an intact majority anew, from the best copies that its nodes hold.

It joins an offline backup of all the directories with a restore of each. The backup file is the commit point: once it
exists, the command only restores, so it can be repeated after a failure and on the other machines.

Sessions and API tokens end as in a restore, even if no loss is found: the directories may be copies from before a
revocation, and nothing in them shows that.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from telegraft.impl.chat.node.write_times import time_of_backup, time_of_copy
from telegraft.impl.chat.store.database import StateUnusable, check_sqlite_version
from telegraft.impl.cli.backups.backup import CannotSave, chat_inventories, owner_of, progress_display, save_inventories
from telegraft.impl.cli.backups.restore import TOKENS_ENDED, TOKENS_KEPT, restore_chat
from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.node.backups.offline_backup import (
    CHOOSE_HISTORY,
    Recovered,
    complete_until_ms,
    known_loss,
    lacks_only_later_writes,
)
from telegraft.impl.node.backups.restore import CannotRestore, check_backup
from telegraft.impl.node.disk.copies import Copy, Inventory, StoredState, ranked_copies
from telegraft.impl.node.disk.data_directory import check_owner
from telegraft.impl.node.environment import Environment
from telegraft.impl.runtime.config import ConfigError, NodeConfig, load_config
from telegraft.impl.runtime.entry_time import describe_entry, describe_time
from telegraft.impl.runtime.output import print_confirmation, report_errors
from telegraft.impl.storage.disk import RealDisk, file_exists
from telegraft.impl.storage.errors import (
    DiskFull,
    LogDamaged,
    NotFormatted,
    OrphanedNodeFiles,
    StorageError,
    StorageFailed,
)
from telegraft.impl.storage.identity import IDENTITY_FILE, list_data_directory
from telegraft.impl.storage.initialization import last_quarantine_number
from telegraft.impl.storage.peer_pins import PINS_FILE
from telegraft.impl.storage.snapshot_file import payload
from telegraft.impl.storage.spans import Position
from telegraft.impl.storage.spare_copy import COPY_SUFFIX
from telegraft.impl.storage.sync_marker import SYNC_MARKER_FILE

NO_OWNER = (NotFormatted, LogDamaged, OrphanedNodeFiles)
"""The errors of a directory whose identity is lost."""

NOTHING_LOST = "No acknowledged write is lost up to"

FIRST_COPY = "the moment when the first of these directories was stopped or copied"

IF_COPIES = "if these directories are copies of nodes that went on running, such as volume snapshots"


def recover(
    configs: Sequence[NodeConfig], file: Path, copies: Sequence[Path] = (), *, keep_tokens: bool = False
) -> None:
    """Restore the configured nodes from ``file``, which is first written from their directories and ``copies``.

    Prints its progress. Raises ``CannotSave``, ``CannotRestore``, ``ConfigError``, ``StorageError`` and ``OSError``.
    """
    _check_configs(configs)
    directories = [*filter(None, map(_source_of, configs)), *copies]
    is_repeated = file_exists(file)
    if is_repeated:
        _check_is_best(file, configs[0], directories)
    else:
        _save(file, configs[0], directories)

    for config in configs:
        with keeping_owner(config.data_dir):
            restore_chat(Environment(), config, file, same_name=True, keep_tokens=keep_tokens, replaces=True)
        number = last_quarantine_number(list_data_directory(RealDisk(), config.data_dir))
        kept = f" The files that it had are in {config.data_dir / f'damaged-{number}'}." if number else ""
        print_confirmation(f"Node {config.node_id} is restored.{kept}")

    print_confirmation(TOKENS_KEPT if keep_tokens else TOKENS_ENDED)
    voters = configs[0].voters
    print_confirmation(f"The voters of the new cluster: {_names(voters)}.")
    others = sorted(set(voters) - {config.node_id for config in configs})
    if others and not is_repeated:
        print_confirmation(
            f"Copy {file} to the machines of {_names(others)}, and run this command with it there, also where you "
            "have used another file. If it refuses, that machine has more: write a new file there, and use it "
            "everywhere."
        )
    print_confirmation("Start the nodes once all are restored from the same file. Never start one that is not.")


def _names(node_ids: Sequence[int]) -> str:
    return ", ".join(f"node {node_id}" for node_id in node_ids)


def _check_configs(configs: Sequence[NodeConfig]) -> None:
    first, *others = configs
    for other in others:
        if (other.cluster, other.voters) != (first.cluster, first.voters):
            raise ConfigError(
                f"nodes {first.node_id} and {other.node_id} would form two clusters: give all nodes the same "
                "`cluster`, and list all of them in `peers`. Nothing was changed"
            )
    node_ids = {config.node_id for config in configs}
    directories = {config.data_dir.resolve() for config in configs}
    if min(len(node_ids), len(directories)) < len(configs):
        raise ConfigError("two configurations have the same node_id or data_dir. Nothing was changed")


def _source_of(config: NodeConfig) -> Path | None:
    """Return the folder with a node's data, if any. Raises ``WrongIdentity`` for another node's directory.

    If the node has stored nothing since its files were moved aside, as by the doctor or a recovery, they still count.
    """
    directory = config.data_dir
    with suppress(*NO_OWNER):
        check_owner(RealDisk(), config)
    with suppress(*NO_OWNER):
        folders = _set_aside_in(directory)
        source = next(filter(_has_own_entries, [directory, *folders]), directory) if folders else directory
        owner_of(RealDisk(), source)
        if source != directory:
            print_confirmation(f"Node {config.node_id} has stored nothing since its files were moved to {source}.")
        return source
    print_confirmation(f"{directory} holds no log, identity or database, and is not used as a source.")
    return None


def _set_aside_in(directory: Path) -> list[Path]:
    """Return the folders with a directory's earlier files, the newest first."""
    count = last_quarantine_number(list_data_directory(RealDisk(), directory))
    folders = (directory / f"damaged-{number}" for number in range(count, 0, -1))
    return [folder for folder in folders if file_exists(folder) and folder.is_dir()]


def _has_own_entries(folder: Path) -> bool:
    """Return whether a folder may hold more than formatting or a restore has put there."""
    has_run = any(file_exists(folder / name) for name in (IDENTITY_FILE + COPY_SUFFIX, PINS_FILE, SYNC_MARKER_FILE))
    with suppress(*NO_OWNER):
        owner_of(RealDisk(), folder)
        with _inventory_of(folder) as inventory:
            return bool(inventory.damage or inventory.spans or (has_run and inventory.reached.log_index))
    return False


@contextmanager
def _inventory_of(directory: Path) -> Iterator[Inventory]:
    # Nothing is written beside the backup, which may be on a read-only volume.
    with chat_inventories([directory], directory / "recovery") as ((inventory,), _):
        yield inventory


def _save(file: Path, config: NodeConfig, directories: Sequence[Path]) -> None:
    if not directories:
        raise CannotSave(f"{file} does not exist, and no directory holds data: pass a survivor's with --copy")
    with chat_inventories(directories, file) as (inventories, folder), progress_display() as report:
        _check_name(inventories[0].identity.cluster, config, directories[0])
        _, recovered = save_inventories(inventories, folder, config, file, report, is_recovery=True)
        states = [one.damage or f"intact up to {one.describe(Position.of(one.end))}" for one in inventories]
        outcome = _describe_losses(inventories, recovered)
    for inventory, state in zip(inventories, states, strict=True):
        print_confirmation(f"{inventory.directory}: {state}")
    last = describe_entry(recovered.last_index, time_of_backup(file))
    print_confirmation(f"{file}: the writes up to {last}, term {recovered.term}")
    print_confirmation(outcome)

    used = {directory.resolve() for directory in directories}
    unused = [folder for one in directories for folder in _set_aside_in(one) if folder.resolve() not in used]
    if recovered.losses and unused:
        print_confirmation(
            f"Not used: {', '.join(map(str, unused))}. If one may hold later writes of this cluster, recover into a "
            "new file with --copy FOLDER."
        )


def _describe_losses(inventories: Sequence[Inventory], recovered: Recovered) -> str:
    if recovered.losses and not lacks_only_later_writes(inventories, recovered):
        return "\n".join([*recovered.losses, f"Writes made after the copying may be lost too, {IF_COPIES}."])

    until = describe_time(complete_until_ms(inventories, recovered)) or FIRST_COPY
    if recovered.losses:
        return "\n".join([f"{NOTHING_LOST} {until}.", "Writes from that second on may be lost.", *recovered.losses])
    return f"{NOTHING_LOST} {until}.\nWrites from that second on may be lost {IF_COPIES}."


def _check_name(cluster: str, config: NodeConfig, source: Path) -> None:
    if cluster != config.cluster:
        raise CannotRestore(f"{source} is from cluster {cluster!r}, not {config.cluster!r}. Nothing was changed")


def _check_is_best(file: Path, config: NodeConfig, directories: Sequence[Path]) -> None:
    """Raise ``CannotRestore`` if a directory holds more than an existing backup. Say what neither of them holds."""
    header = check_backup(RealDisk(), file)
    _check_name(header.cluster, config, file)
    end = Position.of(header.base)
    saved = StoredState(end, partial(payload, RealDisk(), file))
    last = describe_entry(end.log_index, time_of_backup(file))
    losses = []
    for directory in directories:
        with _inventory_of(directory) as inventory:
            best = ranked_copies([*inventory.states, saved], inventory.spans)[0]

        # The file does not show its history, so a node that has diverged accepts only its own.
        if inventory.integrity.diverged and inventory.copies()[0].end != end:
            raise CannotRestore(
                f"{directory} has diverged, and {file} may lack its committed entries. {CHOOSE_HISTORY}. If the file "
                "was written from this directory, move the directory away and repeat the command"
            )
        if inventory.contradicts(Copy(saved, [])):
            raise CannotRestore(f"{directory} has committed entries that {file} lacks. {CHOOSE_HISTORY}")
        if best.end > end:
            reached = describe_entry(best.end.log_index, time_of_copy(best))
            raise CannotRestore(
                f"{directory} reaches {reached} of term {best.end.term}, but {file} ends at {last} "
                f"of term {end.term}. Nothing was changed. Recover into a new file, with this directory among the "
                "sources; or, to give up those writes, move the directory away"
            )
        if inventory.reached > end:
            losses.append(known_loss(last, inventory))
        elif inventory.may_lack_end:
            losses.append(
                f"The end of the log in {directory} is unknown. Later writes may be lost, unless the recovery that "
                "wrote the file has ruled that out."
            )
        if 0 < inventory.reached.term < end.term:
            losses.append(
                f"{file} ends in a later term than {directory}, so their histories cannot be compared. If the file "
                "was written without that directory and a node had been rolled back, acknowledged writes may be lost."
            )
    print_confirmation(f"{file} exists, and holds the writes up to {last}. No directory here has more.")
    for loss in losses:
        print_confirmation(loss)


def main(file: Path, config_paths: Sequence[Path], copies: Sequence[Path], *, keep_tokens: bool) -> int:
    """Run ``telegraft recover`` and return the exit status."""
    try:
        check_sqlite_version()
        configs = [load_config(path) for path in config_paths] or [load_config(None)]
        recover(configs, file, copies, keep_tokens=keep_tokens)
    except Exception as raised:
        known = (CannotSave, CannotRestore, ConfigError, StorageError, StateUnusable, OSError)
        return report_errors(raised, known, (StorageFailed, DiskFull))
    return 0
