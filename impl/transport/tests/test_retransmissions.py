"""The delay that lost packets explain."""

import socket
import sys

import pytest

from telegraft.impl.runtime.sockets.socket_progress import PathStatistics, path_statistics
from telegraft.impl.transport.retransmissions import Retransmissions


def test_losses_explain_a_delay_while_they_recur_on_a_link_that_is_not_full():
    retransmissions = Retransmissions()
    assert retransmissions.delay_s(None, 0.0) == 0
    assert retransmissions.delay_s(PathStatistics(0.11, 0.1, 0), 0.0) == 0
    assert retransmissions.delay_s(PathStatistics(0.11, 0.1, 4), 1.0) == pytest.approx(0.33)
    assert retransmissions.delay_s(PathStatistics(0.11, 0.1, 4), 1.5) == pytest.approx(0.33)
    assert retransmissions.delay_s(PathStatistics(0.11, 0.1, 4), 3.0) == 0
    assert retransmissions.delay_s(PathStatistics(0.19, 0.1, 9), 3.1) == 0


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these figures")
def test_the_kernel_reports_the_round_trips_of_a_real_connection():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        path = path_statistics(client)
    assert 0 < path.shortest_round_trip_s <= path.round_trip_s
    assert path.retransmitted_packets == 0
    assert path_statistics(client) is None
