"""``pytest --share K/N``, by which ``make nightly`` bounds the slow tier."""

from pathlib import Path
from types import SimpleNamespace

import pytest

import harness

CONFTEST = Path(harness.__file__).parent.parent / "conftest.py"


@pytest.fixture
def chosen(request):
    """The tests that are left of some by an option ``--share``, and those that are reported as left out."""
    plugins = request.config.pluginmanager.get_plugins()
    (plugin,) = [plugin for plugin in plugins if getattr(plugin, "__file__", None) == str(CONFTEST)]

    def choose(share, tests):
        left, left_out = list(tests), []
        hook = SimpleNamespace(pytest_deselected=lambda items: left_out.extend(items))
        plugin.pytest_collection_modifyitems(SimpleNamespace(getoption=lambda _: share, hook=hook), left)
        return left, left_out

    return choose


@pytest.mark.parametrize("of", [1, 2, 3, 9])
def test_all_shares_together_are_all_tests_and_none_twice(of, chosen):
    tests = [f"test {number}" for number in range(7)]
    shares = [chosen(f"{number}/{of}", tests) for number in range(1, of + 1)]
    assert sorted(test for share, _ in shares for test in share) == tests
    assert max(len(share) for share, _ in shares) - min(len(share) for share, _ in shares) <= 1
    assert all(sorted(share + left_out) == tests for share, left_out in shares)


@pytest.mark.parametrize("share", ["0/3", "4/3", "third"])
def test_invalid_share_is_rejected(share, chosen):
    with pytest.raises(pytest.UsageError, match=f"--share {share}: write K/N"):
        chosen(share, [])
