"""Cases that random runs rarely reach: late, repeated and swapped read-index responses."""

from collections.abc import Sequence

import pytest

from telegraft.impl.raft.events import Effects, Event, Read, ReadReady, Receive, Refused, Tick
from telegraft.impl.raft.messages import ReadIndex, ReadIndexResponse
from telegraft.model_checks.conformance.client_replies import (
    CoreStep,
    Pending,
    Reader,
    ReadIndexId,
    WrongResponse,
    check_responses,
)
from telegraft.spec.raft import state
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.server_actions import new_server
from telegraft.spec.raft.state import Server

CONSTANTS = Constants(servers=3)
FOLLOWER = new_server(CONSTANTS)._replace(leader=1)
LEADER = new_server(CONSTANTS)._replace(role=state.LEADER, leader=2)

ASKED = Pending(request=ReadIndexId(2, 77, 5), requested=((8, 5), (9, 5)))


def check(
    event: Event,
    effects: Effects,
    server: Server = FOLLOWER,
    after: Server | None = None,
    arrived: Sequence[Reader] = (),
    served: Sequence[state.Read] = (),
) -> CoreStep:
    """A step of node 2, in which the specification's server does not change unless ``after`` is given."""
    founding = CONSTANTS.configuration
    return CoreStep(2, event, effects, server, after or server, founding, (1, 3), arrived, served, changes=False)


def response(context: int, index: int = 4, *, run_id: int = 77, source: int = 1, granted: bool = True) -> Event:
    return Receive(ReadIndexResponse(0, source, 2, 1, run_id, context, granted, index))


def ready(*answers: tuple[int, int]) -> Effects:
    return Effects(reads=[ReadReady(*one) for one in answers])


def request(context: int) -> ReadIndex:
    return ReadIndex(0, 2, 1, 1, 77, context)


def test_the_response_to_the_request_in_flight_serves_its_reads() -> None:
    pending = check_responses(ASKED, check(response(5), ready((8, 4), (9, 4))))
    assert pending == ASKED._replace(requested=())


@pytest.mark.parametrize("late", [response(4), response(5, run_id=76), response(5, source=7)])
def test_other_responses_serve_no_reads(late: Event) -> None:
    """Of an earlier question, of an earlier process, of somebody who does not count."""
    assert check_responses(ASKED, check(late, Effects())) == ASKED
    with pytest.raises(WrongResponse, match="reads are answered, 8 at 4, 9 at 4, and in the specification none"):
        check_responses(ASKED, check(late, ready((8, 4), (9, 4))))


def test_a_denied_read_index_refuses_all_its_reads() -> None:
    with pytest.raises(WrongResponse, match=r"the leader denied the read index, but reads \[8, 9\] are not refused"):
        check_responses(ASKED, check(response(5, granted=False), Effects(refused=[Refused(8, "not-leader")])))


def test_a_request_has_a_new_number_and_covers_the_reads_before_it() -> None:
    asks = Effects(send=[request(6)])
    both = check_responses(ASKED, check(Read((10,)), asks))
    assert check_responses(both, check(response(5), ready((8, 4), (9, 4)))).tokens == {10}
    assert not check_responses(both, check(response(6), ready((8, 4), (9, 4), (10, 4)))).tokens
    with pytest.raises(WrongResponse, match=r"unexpected ReadIndex.* after"):
        check_responses(ASKED._replace(requested=()), check(Read((10,)), Effects(send=[request(5)])))
    pending = check_responses(ASKED._replace(requested=()), check(Read((10,)), asks))
    assert pending == Pending(request=ReadIndexId(2, 77, 6), requested=((10, 6),))


def test_reads_waiting_for_a_former_leader_are_refused() -> None:
    after = FOLLOWER._replace(leader=3)
    with pytest.raises(WrongResponse, match=r"reads \[8, 9\] still wait for a former leader"):
        check_responses(ASKED, check(Tick(0), Effects(), after=after))


def test_reads_are_served_in_the_order_of_their_arrival() -> None:
    """Two rounds, two indexes: the later read is not served by the earlier round."""
    waits = LEADER._replace(reads=(state.Read(2, 6, 0),))
    pending = Pending(readers=(8, 9))
    served = (state.Read(1, 5, 0),)
    assert check_responses(pending, check(Tick(0), ready((8, 5)), LEADER, waits, served=served)) == Pending(
        readers=(9,)
    )
    with pytest.raises(WrongResponse, match="reads are answered, 9 at 5, and in the specification 8 at 5"):
        check_responses(pending, check(Tick(0), ready((9, 5)), LEADER, waits, served=served))


def test_a_follower_that_asks_is_answered_once() -> None:
    asks = Receive(ReadIndex(0, 3, 2, 1, 7, 1))
    with pytest.raises(WrongResponse, match=r"are denied a read index; expected"):
        check_responses(Pending(), check(asks, Effects()))
    denied = ReadIndexResponse(0, 2, 3, 1, 7, 1, False, 0)
    assert check_responses(Pending(), check(asks, Effects(send=[denied]))) == Pending()
    with pytest.raises(WrongResponse, match="are denied a read index"):
        check_responses(Pending(), check(asks, Effects(send=[denied, denied])))
