"""Defines how a model describes an operation to ``last_writes_monitor``."""

from collections.abc import Hashable
from typing import NamedTuple

from linearizability.history import UNKNOWN


class Access(NamedTuple):
    """The value that an operation ``found`` in a register and the value that it ``wrote``; ``UNKNOWN`` if there is
    none. ``is_certain`` means that the write took place if the operation did."""

    found: Hashable = UNKNOWN
    wrote: Hashable = UNKNOWN
    is_certain: bool = True
