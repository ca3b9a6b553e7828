"""Power losses, kills and disk errors at every operation of a log, and again while it is read back."""

from collections import Counter

import pytest

from telegraft.dev.sizes import sized
from telegraft.impl.storage import reserved_space
from telegraft.impl.storage.tests.crash_checks import (
    BASE_SCRIPT,
    SCRIPT,
    after_failures,
    after_kills,
    after_power_losses,
    check_full_disk,
    check_recovery,
    state_of,
)

pytestmark = pytest.mark.long


@pytest.fixture(params=sized(["bases"], ["bases", "entries"]))
def script(request):
    return {"bases": BASE_SCRIPT, "entries": SCRIPT}[request.param]


def test_the_log_survives_power_loss_after_any_operation_and_during_recovery(script):
    check_recovery(after_power_losses(script, seeds=sized(1, 60)), seeds=sized(1, 3))


def test_writes_acknowledged_before_a_kill_survive_power_loss_during_recovery(script):
    check_recovery(after_kills(script), seeds=sized(2, 60))


@pytest.mark.parametrize("operation", ["sync", "write"])
def test_a_failed_operation_stops_the_log_and_the_next_process_makes_durable_what_it_reports(script, operation):
    check_recovery(after_failures(script, operation), seeds=sized(2, 60))


def test_a_full_disk_loses_nothing_and_the_log_resumes_with_space(script):
    check_full_disk(script, stride=sized(13, 5))


def test_a_full_copy_on_write_disk_loses_nothing(monkeypatch: pytest.MonkeyPatch):
    """Writing into a segment that was allocated needs room there; for votes the log keeps some in files of its own."""
    monkeypatch.setattr(reserved_space, "reserve_file_count", lambda _: 2)
    monkeypatch.setattr(reserved_space, "FILE_BYTES", 800)
    check_full_disk(BASE_SCRIPT, stride=97, copies_on_write=True)


def test_crash_scripts_reach_their_target_situations():
    """Guards against checks that pass because nothing interesting happens."""
    seen = Counter()
    for _, process in after_power_losses(BASE_SCRIPT, seeds=10):
        shown = []
        process.disk.observe = lambda _number, name, path, shown=shown: shown.append(f"{name} {path.name}")
        recovered = process.open()
        state, states = state_of(recovered), process.states
        seen["torn tail cut"] += recovered.torn_bytes > 0
        if states[process.attempted] != states[process.acknowledged]:
            seen["last frame survived"] += state == states[process.attempted]
            seen["last frame lost"] += state == states[process.acknowledged]
        seen["draft removed"] += "remove log.draft" in shown
        seen["formatted anew"] += "remove identity.draft" in shown
        seen["segment removed late"] += any(line.startswith("remove log-") for line in shown)
    assert len(seen) == 6
    assert min(seen.values()) >= 10, seen
