"""When a server stands for election (paper 5.2, dissertation 3.10)."""

from telegraft.spec.raft.obligations import Breach


def check_timer(waited: int, election_ticks: int, rank: int, *, has_fired: bool, has_work: bool) -> None:
    """An election timer fires in the second election timeout of silence, and one later for each ``rank`` by which
    other servers take precedence. It may rest if the server can neither stand nor has a leader to give up."""
    shortest = (1 + rank) * election_ticks
    longest = shortest + election_ticks - 1
    if has_fired and waited < shortest:
        detail = f"times out or restarts its timer after {waited} ticks; its timeout is at least {shortest}"
        raise Breach("election-timer", detail)
    if has_work and not has_fired and waited >= longest:
        raise Breach("election-timer", f"has heard no leader for {waited} ticks, but does nothing")


def check_candidacy(*, is_called: bool, is_eligible: bool, stands: bool) -> None:
    """A server stands exactly if its timer or its current leader calls for it, and it is able to lead."""
    if stands and not (is_called and is_eligible):
        raise Breach("needless-election", "stands for election, although it must not lead or was not asked to")
    if is_called and is_eligible and not stands:
        raise Breach("election-timer", "does not stand for election, although it is called to and can lead")
