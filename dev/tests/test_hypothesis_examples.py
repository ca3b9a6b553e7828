"""Hypothesis draws the same examples whatever else is loaded."""

import sys
from types import ModuleType

import pytest
from hypothesis import given
from hypothesis import strategies as st

pytestmark = pytest.mark.long


def drawn():
    found = []

    @given(st.lists(st.integers(), min_size=10))
    def draw(numbers):
        found.append(numbers)

    draw()
    return found


def test_examples_do_not_depend_on_the_modules_that_are_loaded(tmp_path, monkeypatch):
    before = drawn()
    module = ModuleType("constants")
    module.__file__ = str(tmp_path / "constants.py")
    (tmp_path / "constants.py").write_text(f"NUMBERS = {tuple(range(1000, 1050))}\n")
    monkeypatch.setitem(sys.modules, "constants", module)
    assert drawn() == before
