"""Where checksums are computed in Python, nodes and commands that need many say so once, with a remedy."""

import google_crc32c
from structlog.testing import capture_logs

from telegraft.impl.cli.doctor import report
from telegraft.impl.cli.node import node_process
from telegraft.impl.runtime.checksum import crc32c, extend_crc32c, slow_checksum_warning


def test_the_checksum_is_that_of_the_standard():
    """RFC 3720, B.4."""
    assert crc32c(bytes(32)) == 0x8A9136AA
    assert extend_crc32c(crc32c(bytes(20)), bytes(12)) == 0x8A9136AA


def test_slow_checksums_are_reported_by_a_node_and_by_doctor(tmp_path, capsys, monkeypatch):
    assert slow_checksum_warning() == ""
    for implementation, times in (("c", 0), ("python", 1)):
        monkeypatch.setattr(google_crc32c, "implementation", implementation)
        with capture_logs() as logged:
            node_process.warn_about_slow_checksums()
        assert [("1,000 times slower" in one["event"], one["log_level"]) for one in logged] == [(True, "error")] * times
        report.main(tmp_path)
        assert capsys.readouterr().err.count("install google-crc32c with its C extension") == times
