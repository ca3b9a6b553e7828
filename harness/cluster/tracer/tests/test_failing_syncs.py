"""A transient failure mostly hits files with data, and lets retries succeed."""

from collections import Counter

from telegraft.harness.cluster.disk_control import HEALTHY_DISK, DiskState
from telegraft.harness.cluster.tracer.crash_points import DiskCall
from telegraft.harness.cluster.tracer.failing_syncs import FailingSyncs


def test_a_table_fails_more_often_than_the_log_and_all_control_files_together(tmp_path):
    sizes = {"log": 2**20, "table": 2**17} | dict.fromkeys("uvwxyz", 10)
    calls = [DiskCall("sync", name) for name in sizes]
    seen = Counter(calls * 2 + calls[:1] * 100)
    syncs = FailingSyncs(tmp_path)
    for call in calls:
        (tmp_path / call.path).write_bytes(bytes(sizes[call.path]))
        assert not syncs.fails(1, call, HEALTHY_DISK, seen)

    disks = [DiskState(failing_file=choice) for choice in range(100)]
    failed = Counter(call.path for disk in disks for call in calls if syncs.fails(1, call, disk, seen))
    assert failed.total() == len(disks)
    assert failed["table"] > len(disks) / 2
    assert failed.keys() > {"log", "table"}


def test_a_retry_succeeds_only_for_a_thread_that_has_seen_the_error(tmp_path):
    syncs = FailingSyncs(tmp_path)
    disk = DiskState(failing=True, allows_retry=True)
    failed = [syncs.fails(thread, DiskCall("sync", "log"), disk, Counter()) for thread in (1, 2, 1, 1)]
    assert failed == [True, True, False, True]


def test_the_syncs_of_a_file_keep_failing_while_it_is_modified(tmp_path):
    syncs = FailingSyncs(tmp_path)
    disk = DiskState(failing=True, allows_retry=True)
    failed = [syncs.fails(1, DiskCall("sync", "table"), disk, Counter(), modified_ns) for modified_ns in (1, 2, 3, 3)]
    assert failed == [True, True, True, False]
