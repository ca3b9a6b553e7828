"""How tests are divided among runs: ``pytest --share K/N`` and ``sampled``."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from telegraft.dev.sizes import sampled, sized

CONFTEST = Path(__file__).resolve().parents[2] / "conftest.py"


@pytest.fixture
def plugin(request):
    plugins = request.config.pluginmanager.get_plugins()
    (plugin,) = [plugin for plugin in plugins if getattr(plugin, "__file__", None) == str(CONFTEST)]
    return plugin


@pytest.fixture
def chosen(plugin):
    """The tests that are left of some by an option ``--share``, and those that are reported as left out."""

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


@sampled("kept")
@pytest.mark.parametrize("case", ["a kept case", "another"])
def test_only_the_full_size_has_the_cases_outside_the_sample(case, request):
    module = request.node.parent
    cases = [test.callspec.id for test in module.collect() if test.originalname == request.node.originalname]
    assert cases == sized(["a kept case"], ["a kept case", "another"])


def test_sample_of_a_test_without_cases_fails_the_collection(plugin, request):
    with pytest.raises(pytest.fail.Exception, match="no case with 'sample'"):
        plugin.sample_of([request.node], ("sample",))


@pytest.mark.parametrize(("tier", "hints"), [("not long and not external", 1), ("long", 0)])
def test_only_the_quick_tier_says_how_to_select_the_long_tests(tier, hints, plugin):
    lines = []
    reporter = SimpleNamespace(stats={"deselected": ["a test"]}, line=lines.append)
    plugin.pytest_terminal_summary(reporter, SimpleNamespace(getoption=lambda _: tier))
    assert len(lines) == hints


@pytest.mark.parametrize("case", ["renamed"])
def test_sample_that_names_no_case_fails_the_collection(case, plugin, request):
    with pytest.raises(pytest.fail.Exception, match="no case with 'kept'"):
        plugin.sample_of([request.node], ("kept",))
