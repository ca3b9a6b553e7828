"""The leader's view of one follower: probing, pipelining, the window, and answers in any order."""

from telegraft.impl.raft.progress import Progress


def replicating(match: int = 5, window: int = 3) -> Progress:
    progress = Progress(match + 1, window)
    progress.sent(match)
    assert progress.succeeded(match)
    return progress


def test_a_refusal_resumes_probing_above_the_match_index() -> None:
    progress = replicating(5)
    progress.sent(6)
    progress.sent(7)
    assert progress.rejected(7, 3)
    assert not progress.replicating
    assert progress.may_send
    assert (progress.match, progress.next) == (5, 6)


def test_stale_refusals_are_ignored() -> None:
    progress = replicating(5)
    progress.sent(6)
    assert not progress.rejected(5, 2), "what is known to match cannot be refused now"
    assert progress.replicating
    probing = Progress(9, 3)
    probing.sent(8)
    assert not probing.rejected(6, 2), "not the question that is open"
    assert probing.rejected(8, 4)
    assert probing.next == 4
    assert not probing.rejected(8, 2), "the second answer to the same question"
    assert not replicating(5).rejected(5, 6)


def test_a_refusal_always_moves_back() -> None:
    progress = Progress(9, 3)
    assert progress.rejected(8, 50)
    assert progress.next == 8


def test_loss_while_replicating_probes_from_what_is_known() -> None:
    progress = replicating(5)
    for last in (6, 7, 8):
        progress.sent(last)
    progress.lost()
    assert not progress.replicating
    assert progress.next == 6
    progress.sent(6)
    progress.lost()
    assert not progress.may_send, "a probe that is out stays out: the next heartbeat asks again"
    progress.succeeded(5)
    for last in (6, 7, 8):
        assert progress.may_send, "nothing of before the loss fills the window"
        progress.sent(last)
