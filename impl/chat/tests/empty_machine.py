"""Copies an empty database, which takes a third of the time of creating its tables."""

import sqlite3
from contextlib import closing
from functools import cache

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import IN_MEMORY, open_database
from telegraft.impl.tests.cleanup import closed_after_test


@cache
def _image():
    with closing(open_database(IN_MEMORY).conn) as connection:
        return connection.serialize()


def _connect(address, **options):
    connection = sqlite3.connect(address, **options)
    connection.deserialize(_image())
    return connection


def empty_machine(kind=ChatStateMachine):
    """Return a state machine in memory, which is closed when the test ends."""
    return closed_after_test(kind(open_database(IN_MEMORY, check=False, connect=_connect)))
