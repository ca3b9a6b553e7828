"""Each injected bug of the storage is found by a test of the real code."""

from pathlib import Path

import pytest

from telegraft.impl.chat.store.tests.files import check_every_transaction
from telegraft.impl.storage.tests import test_damage, test_snapshots
from telegraft.impl.storage.tests.crash_checks import BASE_SCRIPT, after_failures, after_power_losses, check_recovery
from telegraft.model_checks.mutants import Bug, injected, storage

pytestmark = pytest.mark.long


def power_losses():
    check_recovery(after_power_losses(BASE_SCRIPT, seeds=4))


@pytest.mark.parametrize(
    ("bug", "check"),
    [
        (storage.NEVER_SYNCED, power_losses),
        (storage.SYNC_RETRIED, lambda: check_recovery(after_failures(BASE_SCRIPT, "sync"))),
        (storage.IN_TWO_FRAMES, power_losses),
        (storage.VOTE_LOST_WITH_COMPACTION, power_losses),
        (storage.CORRUPTION_IGNORED, test_damage.test_zeros_where_frames_were_are_damage),
        (storage.SNAPSHOT_NOT_CHECKED, test_snapshots.test_every_flipped_byte_is_found_and_named),
    ],
    ids=lambda value: value.name if isinstance(value, Bug) else "",
)
def test_a_bug_of_log_or_snapshots_is_found(bug, check):
    with injected(bug), pytest.raises((AssertionError, ValueError, pytest.fail.Exception)):
        check()


def test_a_non_atomic_applied_index_is_found(tmp_path: Path):
    with injected(storage.INDEX_NOT_ATOMIC), pytest.raises(AssertionError):
        check_every_transaction(tmp_path)
