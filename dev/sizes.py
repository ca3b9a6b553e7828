"""The size of the tests. The gate runs every test at its small size, and ``make nightly`` sets ``TEST_SIZE=full``."""

import os
from collections.abc import Callable
from typing import Any

VARIABLE = "TEST_SIZE"

SIZE = os.environ.get(VARIABLE) or "small"
if SIZE not in ("small", "full"):
    raise ValueError(f"{VARIABLE} is {SIZE!r}; expected small or full")


def sized[T](small: T, full: T) -> T:
    """Return a number of seeds, a bound or a list of cases for the current size."""
    return full if SIZE == "full" else small


def sampled[Test: Callable[..., Any]](text: str, *texts: str) -> Callable[[Test], Test]:
    """Keep, at the small size, only those cases of a parametrized test whose ids contain one of the texts.

    The root ``conftest.py`` drops the others.
    """

    def decorate(test: Test) -> Test:
        vars(test)["sample"] = (text, *texts)
        return test

    return decorate
