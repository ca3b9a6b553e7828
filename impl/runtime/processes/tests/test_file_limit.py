"""The limit on open files is raised as far as the system lets a process, and never lowered."""

import resource
import sys

import pytest

from telegraft.impl.runtime.processes.file_limit import open_file_limit

NONE = resource.RLIM_INFINITY


@pytest.mark.parametrize(
    ("soft", "hard", "wanted", "limit"),
    [
        (256, NONE, 0, 256),
        (256, NONE, 700, 700),
        (256, 512, 700, 512),
        (1024, 4096, 700, 1024),
        (256, 256, 700, 256),
        (NONE, NONE, 700, sys.maxsize),
    ],
)
def test_the_soft_limit_is_raised_up_to_the_hard_one(soft, hard, wanted, limit, monkeypatch):
    given = [(soft, hard)]
    monkeypatch.setattr(resource, "getrlimit", lambda _: given[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, both: given.append(both))
    assert open_file_limit(wanted) == limit
    assert given[1:] == ([] if limit in (soft, sys.maxsize) else [(limit, hard)])
    assert open_file_limit() == limit


def test_a_system_that_refuses_leaves_the_limit_as_it_is(monkeypatch):
    def refuse(*_):
        raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, NONE))
    monkeypatch.setattr(resource, "setrlimit", refuse)
    assert open_file_limit(700) == 256
