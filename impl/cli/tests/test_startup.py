"""Imports that are put off."""

import sys

from impl.cli.startup import deferred


def test_a_deferred_module_is_imported_when_it_is_used_and_as_usual_afterwards(tmp_path, monkeypatch):
    (tmp_path / "seldom_needed.py").write_text("VALUE = 7")
    monkeypatch.syspath_prepend(tmp_path)
    with deferred(["seldom_needed", "sys"]):
        import seldom_needed

        assert sys.modules["sys"] is sys
    assert "seldom_needed" not in sys.modules
    assert seldom_needed.VALUE == 7
    assert sys.modules.pop("seldom_needed").__file__ == str(tmp_path / "seldom_needed.py")

    with deferred(["seldom_needed"]):
        from seldom_needed import VALUE
    assert VALUE == sys.modules.pop("seldom_needed").VALUE
