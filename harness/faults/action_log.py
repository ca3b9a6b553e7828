"""Records what the actions of a run have done, for the rules of its verdict."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple


class Removal(NamedTuple):
    """A ``while_down`` has removed, replaced or shortened files of its member."""

    action: str
    node: int
    began_s: float  # when the command began
    others: int = 0  # how many other members may have lacked data then


class BrokenCall(NamedTuple):
    """A call of ``run`` has failed or was ended, and may have left its member in any state."""

    action: str
    node: int
    began_s: float
    ended_s: float


@dataclass
class ActionLog:
    now_s: Callable[[], float] = float
    """The clock of the history."""
    running: set[str] = field(default_factory=set)
    successes: Counter[str] = field(default_factory=Counter)
    failures: dict[str, str] = field(default_factory=dict)
    """The last error of each action's commands."""
    stops: Counter[tuple[str, int]] = field(default_factory=Counter)
    """How often each action with ``while_down`` has gone to each member."""
    broken_calls: list[BrokenCall] = field(default_factory=list)
    removals: list[Removal] = field(default_factory=list)
    changed_files: set[str] = field(default_factory=set)
    """The actions whose ``while_down`` has changed any file of a member."""
    unsettled: set[int] = field(default_factory=set)
    """The members that have not caught up since an action removed their files, or broke off. They may refuse to run."""
    without_copy: set[int] = field(default_factory=set)
    """The members whose files were removed, until a digest shows that they have the data again. One that forwards its
    requests serves without it."""
    has_left_out_kill: bool = False
    """Whether the closing kill was left out, because it might have cured a member."""
    obstacle: str = ""
    """Why the schedule has ended at an action."""
