"""A finding outlives a disk that has no room for its image."""

import errno
import os
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.tracer.messages import LostFile
from telegraft.harness.crash_images import findings
from telegraft.harness.crash_images.reproduction.node_script import Launch
from telegraft.harness.crash_images.tests.stand_ins import Files, Store, prepared, take
from telegraft.harness.report.crash_findings import FOLDER, shown_findings

FULL = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.mark.parametrize("error", [None, FULL, FaultUnsupported("the tracer has ended")])
async def test_image_is_saved_whole_or_said_to_be_missing(
    error, tmp_path, monkeypatch, without_threads, autojump_clock
):
    def restore(store, request):
        if request.only_compares:
            return [LostFile("log", 2, 1, "lost unsynced data", ext4_keeps=False)]
        if not request.copy:
            return in_directory(store, request)
        request.copy.mkdir()
        (request.copy / "log").write_text("the first half")
        if error:
            raise error
        return []

    in_directory = Store.restore
    monkeypatch.setattr(Store, "restore", restore)
    monkeypatch.setattr(findings, "_launch", lambda take, trials: Launch(tmp_path, [["true"]]))
    check = prepared(tmp_path, [take(kill=Files(value=1))])
    await check.before_faults(None)
    await check.before_stop()

    [finding] = check._outcome.findings
    assert finding.contradiction
    assert finding.lost_files
    assert ("image is missing" in finding.reason) == bool(error)
    assert bool(list((tmp_path / FOLDER).iterdir())) == bool(finding.start) == (error is None)
    [shown] = shown_findings(SimpleNamespace(crash_images=check._outcome, verdict="invalid", run_dir=tmp_path))
    assert bool(shown.image) == (error is None)
