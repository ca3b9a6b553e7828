"""What a running server owes beyond the actions of ``telegraft.spec.raft``: deadlines, bounds and causes.

The actions let a server time out, step down, send or refuse at any moment, because safety must not depend on when it
does. An *obligation* says when the server may do so, and by when it must. It concerns one server, its own clock and
its own settings. Where a choice only affects speed, the obligation is a bound, and any choice within it is correct.

The model checker does not explore obligations. They are compared with the steps of running cores.
"""

from typing import NamedTuple

from telegraft.spec.language import Disabled


class Timing(NamedTuple):
    """The timeouts of one server."""

    election_ticks: int
    heartbeat_ticks: int
    lease_ms: int


class Breach(Disabled):
    """A server has not met an obligation. The message is a predicate whose subject is the server."""

    def __init__(self, name: str, detail: str) -> None:
        super().__init__(detail)
        self.name = name


def check_sleep(slept_ticks: int, quiet_ticks: int, *, acts: bool) -> None:
    """A server that lets its driver sleep for ``quiet_ticks`` has no deadline within them."""
    if acts and slept_ticks <= quiet_ticks:
        raise Breach("wrong-sleep", f"acts after {slept_ticks} ticks, but has announced {quiet_ticks} quiet ones")


def check_label(name: str, sent: object, own: object) -> None:
    """A message names the group, incarnation and process of its sender, and claims nothing that only a driver knows."""
    if sent != own:
        raise Breach("wrong-sender", f"sends a message with {name} {sent} in place of {own}")
