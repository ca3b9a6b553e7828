"""The requests and errors of ``telegraft member`` and ``transfer``, against a fake cluster."""

from contextlib import nullcontext

import httpx2
import pytest
import trio

from telegraft.impl.cli.cluster.members import table
from telegraft.impl.cli.tests.played import PlayedGroup
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.storage.incarnation_file import DIRECTORY_BITS


@pytest.fixture
def played():
    return PlayedGroup()


async def test_a_new_node_learns_before_it_votes(played, autojump_clock):
    group, _ = played.operated()
    assert await group.add("http://new", learner=False) == 4
    assert [change["voters"] for change in played.changes] == [[1, 2, 3], [1, 2, 3, 4]]
    assert played.behind == []  # it has been waited for
    assert played.members[4]["incarnation"] == "77"
    await group.add("http://new", learner=False)  # again: nothing is left to do
    assert len(played.changes) == 2


async def test_node_added_as_a_learner_is_not_promoted(played, autojump_clock):
    group, _ = played.operated()
    await group.add("http://new", learner=True)
    assert played.roles[4] == "learner"
    await group.promote(4)
    assert played.roles[4] == "voter"


@pytest.mark.parametrize(
    ("field", "value", "words"),
    [
        ("cluster", "coffee", "belongs to cluster 'coffee'"),
        ("version", "0.10.0", "refuse any before 0.11.0"),
        ("membership", "removed", "was a member once"),
        ("membership", "superseded", "was a member once"),
        ("membership", "voter", "formatted as an initial member"),
        ("alarms", {"fenced": "its log was damaged"}, "is fenced"),
        ("node_id", 3, "member remove 3"),  # a member, with another data directory
    ],
)
async def test_unsuitable_node_is_not_added(played, field, value, words, autojump_clock):
    played.new_member[field] = value
    with pytest.raises(OperatorError, match=words):
        await played.operated()[0].add("http://new", learner=False)
    assert played.changes == []


@pytest.mark.parametrize("role", ["learner", "voter"])
@pytest.mark.parametrize("as_learner", [False, True])
async def test_a_member_that_is_added_again_keeps_its_role(played, role, as_learner, autojump_clock):
    group, said = played.operated()
    await group.add("http://new", learner=role == "learner")
    before = len(played.changes)
    played.new_member |= {"membership": role, "peer": "10.0.0.9:9104"}
    for _ in range(2):  # the second time the group knows the address already
        await group.add("http://new", learner=as_learner)
        assert (played.roles[4], played.members[4]["peer"], len(played.changes)) == (role, "10.0.0.9:9104", before + 1)
    assert ("telegraft member promote 4" in said[-1]) == (role == "learner" and not as_learner)
    assert ("keeps its vote" in said[-1]) == (role == "voter" and as_learner)


@pytest.mark.parametrize(
    "work", [lambda group: group.add("http://new", learner=False), lambda group: group.replace(2, "http://new")]
)
async def test_a_node_that_ends_just_before_it_gets_its_vote_gets_it_when_it_is_back(played, work, autojump_clock):
    carry_out, refusals = played.change, [1, 2, 3]

    def change(body):
        if 4 in body["voters"] and refusals:
            refusals.pop()
            return httpx2.Response(409, json={"detail": "has not answered lately", "reason": "not-caught-up"})
        return carry_out(body)

    played.change = change
    group, said = played.operated()
    await work(group)
    assert played.roles[4] == "voter"
    assert len([line for line in said if "has stopped responding: restart it" in line]) == 1


async def test_replacing_swaps_both_in_one_change(played, autojump_clock):
    assert await played.operated()[0].replace(2, "http://new") == 4
    assert played.roles == {1: "voter", 3: "voter", 4: "voter"}
    assert [len(change["members"]) for change in played.changes] == [4, 3]


@pytest.mark.parametrize(("awaits_vote", "role"), [(True, "voter"), (False, "learner")])
async def test_successor_of_a_learner_votes_only_if_a_repair_took_that_vote(played, awaits_vote, role, autojump_clock):
    played.members[2] |= {"role": "learner", "awaits_vote": awaits_vote}
    admin, said = played.operated()
    await admin.replace(2, "http://new")
    assert played.roles == {1: "voter", 3: "voter", 4: role}
    assert any("telegraft member promote 4" in line for line in said) == (role == "learner")


async def test_member_under_repair_is_moved_with_its_listed_incarnation(played, autojump_clock):
    played.new_member |= {"node_id": 3, "incarnation": str(5 << DIRECTORY_BITS | 1), "membership": "learner"}
    await played.operated()[0].add("http://new", learner=False)
    moved = played.members[3]
    assert (moved["incarnation"], moved["peer"], moved["role"]) == ("1", "127.0.0.1:9104", "voter")


@pytest.mark.parametrize("standing", [{}, {"role": "learner", "awaits_vote": True}])
async def test_existing_voter_cannot_replace_a_member(played, standing, autojump_clock):
    """The cluster would only be smaller: three voters, and after "replacing" two."""
    played.members[3] |= standing
    played.new_member |= {"node_id": 3, "incarnation": "1", "membership": "voter"}
    for old, words in ((1, r"node 3 .* votes already.*member remove 1"), (3, "itself")):
        with pytest.raises(OperatorError, match=words):
            await played.operated()[0].replace(old, "http://new")
    assert played.changes == []


ENDS = {
    "unknown": httpx2.Response(504, json={"detail": "an earlier attempt may have succeeded"}),
    "a proxy's 502": httpx2.Response(502, text="<h1>Bad Gateway</h1>"),
    "a proxy's 503": httpx2.Response(503, text="upstream reset"),
    "overtaken": httpx2.Response(409, json={"detail": "the group has changed", "reason": "configuration-changed"}),
    "hung up": httpx2.RemoteProtocolError("the server has hung up"),
}


@pytest.mark.long
@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("then", ["done", "not done", "away"])
async def test_unknown_outcome_is_resolved_by_reading_the_configuration(played, end, then, autojump_clock):
    carry_out = played.change

    def away():
        raise httpx2.ConnectError("refused")

    def change(body):
        played.change = lambda _: pytest.fail("the change was sent again")
        if then == "done":
            carry_out(body)
        if then == "away":
            played.view = away
        if isinstance(ENDS[end], Exception):
            raise ENDS[end]
        return ENDS[end]

    played.change = change
    group, _ = played.operated()
    if then == "done":
        await group.remove(1)
        assert played.roles == {2: "voter", 3: "voter"}
        return
    with pytest.raises(OperatorError, match=r"may have succeeded|has changed|may have been applied, or may still"):
        await group.remove(1)


async def test_an_addition_that_another_change_overtakes_starts_from_the_new_cluster(played, autojump_clock):
    carry_out, overtaken = played.change, [1, 2]

    def change(body):
        if overtaken:
            played.members[10 + overtaken.pop()] = played.member(10, "1", "learner")
            played.index += 1
        return carry_out(body)

    played.change = change
    await played.operated()[0].add("http://new", learner=True)
    assert set(played.members) > {1, 2, 3, 4}


async def test_a_member_that_runs_with_another_directory_is_not_reported_to_vote(played, autojump_clock):
    played.members[3]["url"] = "http://new"
    played.new_member |= {"node_id": 3, "incarnation": "88"}
    with pytest.raises(OperatorError, match="another data directory"):
        await played.operated()[0].promote(3)


async def test_remove_drops_a_member_or_reports_why_not(played, autojump_clock):
    group, _ = played.operated()
    await group.remove(1)
    await group.remove(2)
    for node_id, words in ((3, "only voter"), (9, "not a member")):
        with pytest.raises(OperatorError, match=words):
            await group.remove(node_id)


async def test_transfer_moves_leadership(played, autojump_clock):
    group, said = played.operated()
    await group.transfer(3)
    await group.transfer(3)
    assert said == ["node 3 leads now", "node 3 leads already"]
    with pytest.raises(OperatorError, match=r"node 9 does not vote in this cluster.*: voters are 1, 2, 3"):
        await group.transfer(9)


async def test_lag_of_a_silent_member_is_not_guessed(played, autojump_clock):
    """A leader that has just been elected knows nothing of the others, and they are hardly 13,495 entries behind."""
    group = await played.operated()[0].look()
    group["members"][1].update(match_index=0, behind=13_495)
    assert table(group).splitlines()[2].split()[:4] == ["2", "voter", "?", "behind"]


async def test_a_moment_without_a_leader_is_waited_out_and_a_long_time_is_explained(played, autojump_clock):
    played.unavailable = 3
    assert "1  voter" in table(await played.operated()[0].look())
    played.unavailable = 1000
    with pytest.raises(OperatorError, match=r"no leader\. No leader was elected for 15 s: a majority .* Start them"):
        await played.operated()[0].look()


@pytest.mark.parametrize(
    "url",
    [
        "http://[::",
        "127.0.0.1:8101",
        "http://",
        "http://host:port",
        "http://host:99999",
        "http://host:8101/v1",
        "http://host:8101?x=1",
        "http://ann@host:8101",
        "ftp://host:8101",
        "",
    ],
)
def test_invalid_url_is_reported(url):
    with pytest.raises(OperatorError, match="is not a node URL"):
        NodeApi(url, open_http(1.0))


@pytest.mark.parametrize("answer", [b"", b"<html>", b"[]", b'{"node_id":"\xff"}'])
async def test_another_server_at_the_address_is_reported(answer, autojump_clock):
    http = open_http(1.0, httpx2.MockTransport(lambda request: httpx2.Response(200, content=answer)))
    api = NodeApi("http://printer", http)
    for ask in (api.status, api.cluster):
        with pytest.raises(OperatorError, match="http://printer sent an unexpected response"):
            await ask()


@pytest.mark.long
@pytest.mark.parametrize("work", ["log", "snapshot"])
@pytest.mark.parametrize("stalls", [False, True])
async def test_a_new_node_is_waited_for_as_long_as_it_makes_progress(played, work, stalls, autojump_clock, monkeypatch):
    monkeypatch.setattr("telegraft.impl.cli.cluster.members.CATCH_UP_TIMEOUT_S", 10.0)
    view = played.view

    def timed_view():
        done = int(min(trio.current_time(), 30) if stalls else trio.current_time())
        played.behind = [0 if done > 50 else 9000 - done * (work == "log")]
        played.new_member["snapshot_progress_bytes"] = done * (work == "snapshot")
        return view()

    played.view = timed_view
    group, said = played.operated()
    with pytest.raises(OperatorError, match="no progress for 10 s") if stalls else nullcontext():
        await group.add("http://new", learner=False)
    assert played.roles[4] == ("learner" if stalls else "voter")
    assert 40 <= trio.current_time() < (44 if stalls else 52)
    assert ("node 4 is getting a snapshot" in said) == (work == "snapshot")
