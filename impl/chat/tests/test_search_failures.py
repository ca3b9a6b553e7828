"""A search that fails leaves no read transaction on the state."""

import sqlite3
from contextlib import closing

import pytest

from impl.chat.search_index import SearchIndex
from impl.chat.store.tests.test_read_transactions import pinned_pages
from impl.chat.tests.logs import applied, the_log


def test_an_index_that_fails_while_it_is_compared_with_the_state_releases_the_wal(tmp_path):
    with closing(applied(tmp_path / "chat.db", the_log())) as machine, closing(sqlite3.connect(":memory:")) as broken:
        with closing(machine.open_reader()) as state, pytest.raises(sqlite3.OperationalError) as failure:
            SearchIndex(None)._purge_erased(broken, state)
        assert pinned_pages(machine) == 0, failure  # its traceback is still alive
