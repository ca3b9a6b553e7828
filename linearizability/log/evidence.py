"""Evidence: the operations behind a bound, a position or a fault.

Theory of operation
-------------------
The decision works with positions and instants, and does not keep the operations that they come from. Only after a
violation, and only for its few positions, are the claims searched for these operations.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import NamedTuple

from linearizability.history import Operation
from linearizability.log.claims import NO_BOUND, NOT_TOLD, Append, Claims, Flaw, Look, Predicate
from linearizability.log.content import Fault, first_to_tell, noticed
from linearizability.log.solver import Absent, Broken, Crossed, Misplaced, TooLong


class Witness(NamedTuple):
    """``claim`` says that ``position`` was written not before, or not after, ``instant``."""

    claim: Append | Look
    position: int
    instant: int

    @property
    def op(self) -> Operation:
        return self.claim.op


def behind_earliest(claims: Claims, position_of: Mapping[Hashable, int], position: int) -> Witness | None:
    """The operation that shows that ``position`` was not written before ``earliest[position]``."""
    best: Witness | None = None
    for append in claims.appends:
        at = position_of.get(append.message, NO_BOUND)
        if at <= position and (best is None or append.op.call > best.instant):
            best = Witness(append, at, append.op.call)
    for look in claims.looks:
        if look.most < position and (best is None or look.op.call > best.instant):
            best = Witness(look, look.most + 1, look.op.call)
    return best


def behind_latest(claims: Claims, position_of: Mapping[Hashable, int], position: int) -> Witness | None:
    """The first operation that shows that ``position`` was written by ``latest[position]``."""
    best: Witness | None = None
    for append in claims.appends:
        at, ret = position_of.get(append.message, NOT_TOLD), append.op.ret
        if at >= position and ret is not None and (best is None or ret < best.instant):
            best = Witness(append, at, ret)
    for look in claims.looks:
        ret = look.op.ret
        if look.least >= position and ret is not None and (best is None or ret < best.instant):
            best = Witness(look, look.least, ret)
    return best


def teller(claims: Claims, witness: Witness, other: Witness | None = None) -> Operation | None:
    """The operation that shows the position of a witness's message; None if the witness or ``other`` shows it."""
    claim = witness.claim
    if isinstance(claim, Look):
        if claim.about is None:
            return None
        missed = first_to_tell(claims, claim.most + 1, claim.about)
        return first_to_tell(claims, claim.least, claim.about) if missed is None else missed
    if claim.position != NOT_TOLD:
        return None
    if other is not None and isinstance(other.claim, Look):
        at = witness.position - other.claim.start
        if 0 <= at < len(other.claim.shown) and other.claim.shown[at] == claim.message:
            return None
    return first_to_tell(claims, witness.position, claim.message)


def suspect(claims: Claims, broken: Broken) -> Operation:
    """The operation whose return probably is the first that no order explains. A guess, which the caller has to
    verify."""
    if isinstance(broken, Flaw | Fault | TooLong | Absent | Predicate):
        return broken.op
    if isinstance(broken, Misplaced):
        return broken.append.op
    if isinstance(broken, Crossed):
        return _first_crossing(broken)
    lost = broken.reason.lost
    if lost is not None:
        return lost.op
    forced = behind_latest(broken.claims, broken.position_of, broken.reason.position)
    return claims.appends[0].op if forced is None else forced.op


def _first_crossing(broken: Crossed) -> Operation:
    claims = broken.claims
    latest, size = broken.bounds.latest, broken.bounds.size
    late = [a.op for a in claims.appends if a.op.call > latest[broken.position_of.get(a.message, 0)]]
    late += [k.op for k in claims.looks if k.most < size and k.op.call > latest[k.most + 1]]
    return min(late, key=noticed)
