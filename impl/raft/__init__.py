"""Raft as a synchronous object: log, elections, replication, reads, membership, snapshots.

The loop of a driver, in a few lines::

    effects = core.step(event)          # a tick, a message, proposals, reads, "batch n is durable", ...
    disk.write(effects.persist)         # in order; when durable: core.step(Persisted(sequence))
    network.send(effects.send)          # at once; may be lost, duplicated, reordered
    state_machine.apply(effects.apply)  # in order, once; after effects.restore, if that is given
    answer(effects.accepted, effects.refused, effects.reads, effects.completed)

``events`` is the contract, ``core`` the work of every member, ``leader`` the work of a leader, ``invariants`` the
conditions that hold after every step. Nothing in this package does input or output, reads a clock or draws a random
number.
"""

lazy from telegraft.impl.raft.core import Core
lazy from telegraft.impl.raft.events import ProtocolViolation
lazy from telegraft.impl.raft.invariants import CheckedCore
lazy from telegraft.impl.raft.messages import NO_OP
lazy from telegraft.impl.raft.settings import PeerStatistics, Role, Settings, Statistics

__all__ = ["NO_OP", "CheckedCore", "Core", "PeerStatistics", "ProtocolViolation", "Role", "Settings", "Statistics"]
