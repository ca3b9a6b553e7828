"""Opens, runs and closes an embedded node under trio, in a real or a simulated ``Environment``."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial

import structlog
import trio
from structlog.contextvars import bound_contextvars

from telegraft.impl.embedded.config import EmbeddedConfig
from telegraft.impl.embedded.machine import StateMachine, StateMachineError, StateMachineWithContext, check_factory
from telegraft.impl.embedded.member import EmbeddedMember
from telegraft.impl.embedded.node import Node
from telegraft.impl.embedded.replica import Replica
from telegraft.impl.embedded.state_hashes import StateHashes, last_confirmed_hash
from telegraft.impl.embedded.write_times import time_of_copy
from telegraft.impl.node.disk.data_directory import OpenDirectory, open_directory
from telegraft.impl.node.environment import Environment
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import Base, Configuration, Entry
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.impl.storage.errors import AlreadyFormatted, NotFormatted
from telegraft.impl.storage.identity import Identity, new_directory_id, new_incarnation
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.transport.peer_tls import peer_security
from telegraft.impl.transport.plaintext import ARGUMENTS, check_encryption
from telegraft.impl.transport.tcp import AddressUnusable
from telegraft.impl.transport.tls.errors import CertificateUnusable

log = structlog.get_logger()


@asynccontextmanager
async def run_node(
    machine: StateMachine | StateMachineWithContext,
    config: EmbeddedConfig,
    environment: Environment,
    *,
    bootstrap: bool = False,
    join: bool = False,
    on_start: Callable[[EmbeddedMember], None] = lambda member: None,
) -> AsyncIterator[Node]:
    """Implement ``open_node``. ``on_start`` observes the member after its recovery, before it runs."""
    labeled = partial(bound_contextvars, node=config.node_id)  # for log lines, since one process may run several nodes
    check_encryption(config, environment.disk, ARGUMENTS)
    with _as_config_error():
        security = peer_security(config)
    with labeled():
        run_blocking = environment.thread_pool(1)
        if config.machine_factory is not None:
            await run_blocking(check_factory, config.machine_factory, machine)
        if bootstrap or join:
            await run_blocking(partial(_format_if_empty, config, environment, join=join))
        hashes = StateHashes(environment.timer_s)
        opened = await run_blocking(partial(_recover, machine, hashes, config, environment, bootstrap=bootstrap))
        member = EmbeddedMember(config, environment, opened, hashes, security)
    node = Node(member, config.keep_responses)

    failure: BaseException | None = None
    try:
        on_start(member)
        async with trio.open_nursery() as nursery:
            with labeled():
                await nursery.start(member.run)
            try:
                with _as_config_error(), labeled():
                    await nursery.start(member.network.run)
                yield node
            except Exception as error:
                failure = error
            with labeled():
                await member.prepare_to_stop()
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        errors = leaf_exceptions(group)
        if failure is not None:
            errors.append(failure)
        # Nested blocks run the same code, so their state machines tend to fail together.
        if len(set(errors)) > 1 and not all(isinstance(error, StateMachineError) for error in errors):
            raise group from failure
        failure = errors[0]
    finally:
        node._stop()
        member.raft.close()
    if failure is not None:
        raise failure  # as itself: the nurseries are an implementation detail


def _format_if_empty(config: EmbeddedConfig, environment: Environment, *, join: bool) -> None:
    if join:
        identity = Identity(config.cluster, config.node_id, incarnation=new_incarnation(environment.entropy))
        base = Base()
    else:
        identity = Identity(config.cluster, config.node_id)
        base = Base(configuration=initial_configuration(config.voters))
    with suppress(AlreadyFormatted):
        format_directory(
            environment.disk,
            config.data_dir,
            identity,
            base,
            segment_bytes=environment.limits.segment_bytes,
            directory_id=new_directory_id(environment.entropy),
        )


def _recover(
    machine: object, hashes: StateHashes, config: EmbeddedConfig, environment: Environment, *, bootstrap: bool
) -> OpenDirectory[Replica]:
    def open_replica(
        _: Identity, base: Base, entries: list[Entry], read_snapshot: Callable[[], Iterable[bytes] | None]
    ) -> Replica:
        log_end = entries[-1] if entries else base
        return Replica(machine, config, environment.disk, read_snapshot(), log_end, hashes)

    try:
        opened = open_directory(environment.disk, config, open_replica, limits=environment.limits, time_of=time_of_copy)
    except NotFormatted as error:
        raise ConfigError(
            f"{config.data_dir} holds no node; pass bootstrap=True to create a new cluster, or join=True to join one"
        ) from error
    try:
        configurations = RaftLog(opened.entries, opened.base).configurations_since(0)
        _check_peers(config, opened, configurations, bootstrap=bootstrap)
        opened.machine.expect(last_confirmed_hash(_entries_to_replay(opened), configurations[-1]))
    except BaseException:
        opened.close()
        raise
    return opened


def _entries_to_replay(opened: OpenDirectory[Replica]) -> Iterator[Entry]:
    """Yield the entries after the snapshot. They are read again, because a long log is recovered without payloads."""
    if not opened.entries:
        return
    first = max(opened.machine.applied_index + 1, opened.entries[0].index)
    while entries := opened.wal.read(first, opened.entries[-1].index):
        yield from entries
        first = entries[-1].index + 1


def _check_peers(
    config: EmbeddedConfig, opened: OpenDirectory[Replica], configurations: list[Configuration], *, bootstrap: bool
) -> None:
    """Raise ``ConfigError`` if ``peers`` lists nodes that would form a second cluster if they were bootstrapped.

    A few unknown nodes are tolerated, because they may have been added while this one was down.
    """
    current = configurations[-1]
    if current.member(config.node_id) is None:
        return  # it is still joining, or was removed

    known = {member.node_id for configuration in configurations for member in configuration.members}
    known.update(pin.node_id for pin in opened.pins.all)
    unknown = sorted(set(config.voters) - known)
    if not unknown:
        return
    has_only_grown = set(current.voters) < set(config.voters)
    if 2 * len(unknown) >= len(config.voters) or (bootstrap and has_only_grown):
        raise ConfigError(
            f"peers lists the nodes {sorted(config.voters)}, but {config.data_dir} belongs to a cluster of "
            f"{list(current.voters)}, and the others would form a second one. Pass the original peers. To grow the "
            "cluster, open each new node with join=True, and call add_member()"
        )
    log.warning("peers lists nodes that are not known to be members", nodes=unknown, do="see add_member()")


@contextmanager
def _as_config_error() -> Iterator[None]:
    try:
        yield
    except (AddressUnusable, CertificateUnusable) as error:
        raise ConfigError(str(error)) from error
