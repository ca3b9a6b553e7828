"""Names the types that count as a map in users' values, for the checker, the model checker and the harness."""

from typing import Final

MAP_TYPES: Final = (dict, frozendict)
"""A ``frozendict`` is not a subclass of ``dict``, so a test for ``dict`` alone misses it."""
