"""The disks of the members, seen as one."""

from collections import Counter
from types import SimpleNamespace

from telegraft.harness.cluster.tracer.messages import LostFile, Place, Restore, Takes, TracerStatus
from telegraft.harness.crash_images.cluster_disks import ClusterDisks
from telegraft.harness.crash_images.tests.stand_ins import take

LOST = LostFile("log", 1, 0, "lost unsynced data", ext4_keeps=False)


class Disk:
    def __init__(self, led, followed, limit="", **status):
        led = [*led, take("the end of the run", at_ns=99, kill=9, posix=9)]
        self.list_takes = lambda: Takes(led, Counter(one.place for one in led), limit, tuple(followed))
        self.query = lambda: TracerStatus(**status)
        self.requests = []

    def restore(self, request):
        self.requests.append(request)
        return [LOST] if request.since not in (None, request.image) else []


def two_members(**of_second):
    """The second member leads the cuts at 10 and 30, which have the same files, and the first that at 20."""
    first = Disk(
        [take("write log", at_ns=20, kill=1, posix=0)],
        [take("", at_ns=at_ns, kill=0, posix=0) for at_ns in (5, 10, 30)],
        taking_s=1,
    )
    second = Disk(
        [take("write log", at_ns=at_ns, kill=4, posix=3) for at_ns in (10, 30)],
        [take("", at_ns=20, kill=4, posix=4, outside=[("/journal", "undo")])],
        **of_second,
    )
    disks = ClusterDisks({1: first, 2: second})
    return SimpleNamespace(disks=disks, members=(first, second), takes=disks.list_takes())


def test_cuts_of_all_members_are_in_order_of_time_and_share_their_places():
    takes = two_members().takes
    assert [(cut.at_ns, cut.node, [peer.node for peer in cut.peers]) for cut in takes.takes] == [
        (10, 2, [1]),
        (20, 1, [2]),
        (30, 2, [1]),
        (99, 1, [2]),
    ]
    assert takes.visits[Place("write log")] == 3


def test_cuts_share_an_image_only_if_all_members_do():
    early, middle, late, _ = (cut.images["kill"] for cut in two_members().takes.takes)
    assert early == late != middle


def test_each_member_restores_its_own_part_and_names_its_losses(tmp_path):
    cluster = two_members()
    images = cluster.takes.takes[0].images
    lost = cluster.disks.restore(Restore(images["posix"], copy=tmp_path / "data", since=images["kill"]))
    assert lost == [LOST._replace(node=2)]
    assert [member.requests for member in cluster.members] == [
        [Restore(0, copy=tmp_path / "data/1", since=0)],
        [Restore(3, copy=tmp_path / "data/2", since=4)],
    ]


def test_what_any_member_has_outside_or_has_left_out_counts_for_the_cluster():
    cluster = two_members(limit="too many places", taking_s=2, outside_data={"/journal"})
    assert cluster.takes.limit == "too many places"
    assert cluster.takes.takes[1].outside == {("/journal", "undo")}
    assert (cluster.disks.query().taking_s, cluster.disks.query().outside_data) == (3, {"/journal"})
