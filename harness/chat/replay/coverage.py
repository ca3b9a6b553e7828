"""Lists the commands and queries of the specification, and counts how often each was checked.

Some types have no request of their own: ``FindAccount`` counts verified passwords, and ``FindSession`` each node's
first response to a token. ``CorrectClock`` occurs only with ``--faults clock-step --targets all``.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final, get_args

from telegraft.spec.chat import account_types, file_types

REQUEST_TYPES: Final[dict[str, Any]] = {kind.__name__: kind for kind in get_args(account_types.Request)}
"""Every command and query, by name."""

ADMINISTRATIVE: Final = (
    account_types.ClaimAdministration,
    account_types.CreateJoinLink,
    account_types.FindJoinLink,
    account_types.IssueResetCode,
    account_types.ListJoinLinks,
    account_types.RedeemResetCode,
    account_types.RegisterByLink,
    account_types.RevokeJoinLink,
    account_types.SetRegistration,
)
"""The commands and queries that a cluster without an administrator or a claim always rejects."""

OF_PUSH_SENDER: Final = (
    account_types.DropPushSubscription,
    account_types.ListPushSubscriptions,
    account_types.RecordPushes,
)
"""No node of a run or a simulation sends pushes, so none uses these."""


def accepted_counts(counts: Mapping[str, Mapping[str, int]]) -> dict[str, int]:
    """Return how often each command and query was accepted. Only that covers it: a rejection shows no effect."""
    return {name: row["checked"] - row["rejected"] for name, row in counts.items()}


def required_names(*, is_secured: bool) -> list[str]:
    """Return the names of the commands and queries that must be accepted in a run."""
    exempt: list[type] = [account_types.CorrectClock]  # only after most clocks were set back
    exempt.append(file_types.ExpireUploads)  # only after a day
    exempt.append(account_types.MayBackUp)  # only the operator of a simulation takes backups
    exempt += [account_types.SubscribePush, *OF_PUSH_SENDER]  # push is off
    exempt.append(account_types.AskForSessions)  # only in the logs of earlier releases
    if not is_secured:  # only nodes that require logins offer claims
        exempt += [account_types.OfferClaim, *ADMINISTRATIVE]
    return [name for name, kind in REQUEST_TYPES.items() if kind not in exempt]


class Coverage:
    """By command or query: the responses checked, the rejections among them, and those that overlapped a fault."""

    def __init__(self) -> None:
        self.counts = {name: {"checked": 0, "rejected": 0, "under_faults": 0} for name in sorted(REQUEST_TYPES)}

    def add(self, kinds: Iterable[type], *, is_rejected: bool, is_under_fault: bool) -> None:
        """Count one checked response for each of these types of command or query."""
        for kind in kinds:
            row = self.counts[kind.__name__]
            row["checked"] += 1
            if is_rejected:
                row["rejected"] += 1
            if is_under_fault:
                row["under_faults"] += 1
