"""An injected bug is active only inside the ``with`` block."""

import pytest

from telegraft.model_checks.mutants import (
    Bug,
    Replacement,
    chat,
    core,
    injected,
    node,
    specification,
    storage,
)


class Base:
    def greet(self):
        return "hello"

    @property
    def size(self):
        return 3

    @staticmethod
    def twice(number):
        return 2 * number


class Derived(Base):
    pass


BUG = Bug(
    "wrong",
    "Everything is one too many.",
    (
        Replacement(Derived, "greet", lambda original: lambda self: original(self) + "!"),
        Replacement(Base, "size", lambda original: property(lambda self: original.fget(self) + 1)),
        Replacement(Base, "twice", lambda original: staticmethod(lambda number: original(number) + 1)),
    ),
)


def seen():
    return Derived().greet(), Base().greet(), Derived().size, Base.twice(4)


def test_a_bug_is_there_inside_the_block_only():
    before = dict(vars(Base)), dict(vars(Derived))
    with injected(BUG):
        assert seen() == ("hello!", "hello", 4, 9)
    assert seen() == ("hello", "hello", 3, 8)
    assert (dict(vars(Base)), dict(vars(Derived))) == before


def test_a_failure_inside_the_block_takes_the_bug_out():
    with pytest.raises(ZeroDivisionError), injected(BUG):
        _ = 1 / 0
    assert seen() == ("hello", "hello", 3, 8)


def test_a_bug_that_no_longer_fits_the_product_fails():
    gone = Bug("gone", "", (*BUG.replaces, Replacement(Base, "renamed", lambda original: original)))
    with pytest.raises(AttributeError, match="cannot inject bug gone"), injected(gone):
        pytest.fail("planted")
    assert seen() == ("hello", "hello", 3, 8)


def all_bugs():
    """Every bug that a mutants module defines, alone or in a collection."""
    for module in (chat, core, node, specification, storage):
        for value in vars(module).values():
            several = value.values() if isinstance(value, dict) else value if isinstance(value, tuple) else (value,)
            yield from (bug for bug in several if isinstance(bug, Bug))


def test_every_bug_fits_the_product():
    """Most are injected in tests that take long, and seldom run."""
    fitting = []
    for bug in all_bugs():
        with injected(bug):
            fitting.append(bug.name)
    assert len(set(fitting)) > 40
