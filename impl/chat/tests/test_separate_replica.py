"""A replica whose state machine runs in a process that hangs, cannot start, or gets much data."""

from contextlib import closing

import pytest

from telegraft.impl.chat.out_of_process.protocol import Disconnected
from telegraft.impl.chat.out_of_process.proxy import StateMachineProxy
from telegraft.impl.chat.store.database import StateUnusable
from telegraft.impl.chat.tests import operations

pytestmark = [pytest.mark.long, pytest.mark.parametrize("replica", ["separate"], indirect=True)]


def test_shutdown_does_not_wait_for_a_hung_process_and_kills_it(replica):
    replica.process.is_hung = True
    replica.machine.abort()
    for _ in ("while connected", "afterward"):
        with pytest.raises(Disconnected):
            replica.machine.commit()
    replica.stop()

    child = replica.new_process()
    with closing(StateMachineProxy(replica.path, child)) as proxy:
        proxy.acquire()
        child.is_hung = True
    assert child.poll() is not None


def test_a_child_that_exits_with_an_error_stops_the_node(replica):
    child = replica.new_process()
    child.fails_to_start = True
    with closing(StateMachineProxy(replica.path, child)) as proxy, pytest.raises(StateUnusable):
        proxy.acquire()


@pytest.mark.parametrize("difference", [-1, 1])
def test_a_file_that_was_replaced_while_the_process_was_down_stops_the_node(replica, difference):
    replica.commit()
    replica.process.kill()
    replica.change_file(f"UPDATE progress SET applied_index = applied_index + {difference}")
    with pytest.raises(StateUnusable):
        replica.machine.commit()


def test_more_data_than_fits_into_the_socket_or_a_block_is_applied_exported_and_imported(replica):
    for _ in range(140):
        replica.history.post("." * 4100)
    operations.export(replica)
    operations.install(replica, replica.history.last_index, 100_000, is_rebuild=True)
    assert replica.machine.digest() == replica.inner.digest()
