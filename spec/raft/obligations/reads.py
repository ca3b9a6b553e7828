"""When a server asks for the confirmation of a read (dissertation 6.4). ``refusals`` says when it may give up."""

from telegraft.spec.raft.obligations import Breach, Timing

REPEAT_TIMEOUTS = 2
"""Election timeouts within which a follower repeats a request for a read index, which may have been lost."""


def check_request(ticks_since_request: int, timing: Timing, *, covers_oldest: bool, covers_newest: bool) -> None:
    """A follower with waiting reads keeps asking. A request *covers* the reads that arrived before it.

    A read waits for the answer to earlier reads at most a heartbeat interval, however distant the leader is.
    """
    if not covers_oldest or (not covers_newest and ticks_since_request >= timing.heartbeat_ticks):
        raise Breach("stalled-read", "keeps reads waiting without a current request to its leader")
    if ticks_since_request >= REPEAT_TIMEOUTS * timing.election_ticks:
        raise Breach("stalled-read", f"has not repeated its request for a read index for {ticks_since_request} ticks")
