"""The helpers that users' copies of the built-in adapters call."""

from telegraft.harness.systems.adapters import executables


def test_adapter_is_told_to_install_its_library_only_if_that_is_missing():
    assert executables.missing_library("json", "json") == ""
    assert "pip install shop-client" in executables.missing_library("absent_shop_client", "shop-client")
