"""The format number of a Telegraft run's folder, which the harness writes and the checker reads too.

It is in this package because the checker cannot import the harness.
"""

from collections.abc import Mapping
from typing import Any

FORMAT = 2
"""The format of new run folders. ``telegraft.harness.saved_runs.upgrade`` lists and converts the earlier ones."""


def format_of(params: Mapping[str, Any]) -> int:
    """Return the format of the folder with this params.json. Raises ``ValueError`` for one that cannot be read."""
    number = params.get("format", 1)
    if type(number) is not int or not 1 <= number <= FORMAT:
        raise ValueError(f"its format is {number!r}, but this release reads 1 to {FORMAT}. Upgrade Telegraft")
    return number
