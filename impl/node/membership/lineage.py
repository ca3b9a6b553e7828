"""Decides from two nodes' handshakes whether they descend from the same bootstrap or restore. Has no I/O.

Raft assumes that entries with equal index and term are equal, which holds only within one cluster. Two clusters may
share their name, addresses and incarnations, but never a data directory. Each directory has a random id, nodes pin only
peers of their own cluster, and they pass their pins on. So the pins identify a cluster, whichever release created it:

- A node is *established* once it knows the directories of a quorum of its voters. Quorums overlap, and added members
  inherit the pins, so two established nodes of one cluster know a common directory.
- Any other node is new. It belongs to the first cluster that lists it, unless their initial members differ.

Foreign peers refuse each other, but only one that is provably *superseded* stops serving (``is_superseded_by`` and
``is_outvoted``). Nodes that were formatted without ``--join`` under new ids, or restored from different backups, prove
nothing against each other, so each side serves its own data if it has a majority.

In all functions, ``ours`` is this node's ``Hello`` to a peer, and ``theirs`` is that peer's to this node.
"""

from collections.abc import Collection, Iterable

from telegraft.impl.raft import Core
from telegraft.impl.raft.quorum import has_majority, has_quorum
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.impl.storage.incarnation_file import is_same_directory
from telegraft.impl.storage.peer_pins import Pin, peer_key
from telegraft.impl.transport.framing import Hello, Lineage


def lineage_of(core: Core, known: Iterable[Pin]) -> Lineage:
    """Return the summary of this node's origin that it sends in handshakes.

    ``known`` lists the data directories that the node has recorded (pinned), including its own.
    """
    index, configuration = core.log.committed_configuration(core.commit_index)
    pinned = _owners(known)
    met = {member.node_id for member in configuration.members if peer_key(member.node_id, member.incarnation) in pinned}
    is_past_bootstrap = index > 0 or not configuration.members
    has_inherited_pins = is_past_bootstrap and len(pinned) > 1

    base = core.log.base
    initial = () if base.configuration_index else base.configuration.members
    return Lineage(
        initial_members=tuple((member.node_id, member.incarnation) for member in initial),
        voters=configuration.voters,
        pinned_voters=len(met.intersection(configuration.voters)),
        is_established=has_inherited_pins or has_quorum(configuration, met),
        last_index=core.log.last_index,
    )


def _owners(pins: Iterable[Pin]) -> set[tuple[int, int]]:
    return {pin.key for pin in pins}


def _lineage(hello: Hello) -> Lineage:
    return hello.lineage or Lineage()  # only a node without a data directory has none


def _directories(hello: Hello) -> set[tuple[tuple[int, int], str]]:
    return {(pin.key, pin.directory_id) for pin in hello.pins}


def _lists(holder: Hello, node: Hello) -> bool:
    """Return whether the configuration of ``holder`` names an incarnation of the directory of ``node``."""
    return is_same_directory(holder.expects, node.incarnation)


def _is_initial(node: Hello) -> bool:
    return is_same_directory(node.incarnation, FIRST_INCARNATION)


def _pin_for(node: Hello, holder: Hello) -> str:
    """Return the directory id that ``holder`` has pinned for ``node``, or an empty string."""
    for pin in holder.pins:
        if pin.key == peer_key(node.source, node.incarnation):
            return pin.directory_id
    return ""


def _pins_other_directory(holder: Hello, node: Hello) -> bool:
    return _pin_for(node, holder) not in ("", node.directory_id)


# --- whether to accept a peer ----------------------------------------------------------------------------------------


def why_foreign(ours: Hello, theirs: Hello) -> str:
    """Return what shows that the peer is from another bootstrap or restore, or an empty string."""
    if _pins_other_directory(ours, theirs):
        return "its data directory differs from the recorded one"
    if _pins_other_directory(theirs, ours):
        return "it knows another data directory of this node"
    if _initial_members_differ(ours, theirs):
        return (
            "it was initialized with other members, or restored from another backup, by another version of Telegraft "
            "or with another choice about tokens (--keep-tokens)"
        )

    # One disagreement among many agreements is a reformatted node that only one of the two has met.
    shared = _directories(ours) & _directories(theirs)
    disputed = _owners(ours.pins) & {key for key, _ in _directories(theirs) - shared}
    if disputed and len(disputed) >= len(shared):
        node_id, _ = min(disputed)
        return f"it knows another data directory of node {node_id}"

    if _lineage(ours).voters and _lineage(theirs).voters and not is_related(ours, theirs):
        return "it knows no data directory of this cluster"
    return ""


def _initial_members_differ(ours: Hello, theirs: Hello) -> bool:
    """Return whether two handshakes show that the nodes' clusters were bootstrapped with different members."""
    have_met = _pin_for(theirs, ours) and _pin_for(ours, theirs)
    if have_met and (ours.configuration_index or theirs.configuration_index):
        return False  # the initial members no longer matter, and a repaired log may have taken them from ``peers``

    here = _lineage(ours).initial_members
    there = _lineage(theirs).initial_members
    if here and there:
        return here != there
    return _omits_initial_member(ours, theirs) or _omits_initial_member(theirs, ours)


def _omits_initial_member(holder: Hello, node: Hello) -> bool:
    """Whether ``node`` was formatted as an initial member, but the cluster of ``holder`` never had it."""
    if not _is_initial(node) or _lists(holder, node):
        return False
    if not _lineage(holder).voters:
        return False  # it has no configuration until the leader sends one
    if not holder.configuration_index:
        return _is_initial(holder)
    return not _pin_for(node, holder)  # otherwise it was removed


def is_related(ours: Hello, theirs: Hello) -> bool:
    """Whether the two nodes know a common directory, or one of them is new and the other lists it as a member."""
    common_pins = _directories(ours) & _directories(theirs)
    return bool(common_pins) or _adopts(ours, theirs) or _adopts(theirs, ours)


def _adopts(holder: Hello, node: Hello) -> bool:
    """Return whether ``holder`` lists ``node`` as a member, and ``node`` belongs to no cluster yet."""
    return _lists(holder, node) and not _lineage(node).is_established


# --- which of two clusters gives way ---------------------------------------------------------------------------------


def is_witness(ours: Hello, theirs: Hello) -> bool:
    """Return whether a foreign peer's handshake is evidence that another data directory holds this node's place.

    A peer does not count if its own directory differs from the one that this node has recorded for it.
    """
    if _pins_other_directory(ours, theirs):
        return False
    if _pins_other_directory(theirs, ours):
        return True
    lists_another = theirs.expects != 0 and not _lists(theirs, ours)
    return _is_initial(ours) and lists_another


def is_superseded_by(ours: Hello, witness: Hello) -> bool:
    """Return whether the handshake of a single foreign peer, ``witness``, proves that this node is superseded.

    It does if this node is new. It also does if the peer is listed as a member here and its log is at least as long,
    which happens when a majority has lost its disks and was formatted again.
    """
    if not _lineage(ours).is_established:
        return True
    is_member = _lists(ours, witness)
    is_up_to_date = _lineage(witness).last_index >= _lineage(ours).last_index
    return is_member and is_up_to_date


def is_outvoted(ours: Hello, witnesses: Collection[Hello]) -> bool:
    """Whether the witnesses are a majority of their cluster, and outnumber all voters that this node has ever met."""
    here = _lineage(ours)
    if not here.voters or not here.is_established or len(witnesses) <= here.pinned_voters:
        return False
    node_ids = [witness.source for witness in witnesses]
    return any(has_majority(_lineage(witness).voters, node_ids) for witness in witnesses)
