"""Options of this room's tests."""

from __future__ import annotations

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--regenerate-stories",
        action="store_true",
        default=False,
        help="write the golden stories anew; then review the difference",
    )
