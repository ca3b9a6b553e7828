"""Configures pytest for the whole project: tiers, sizes, sharding, determinism and signal handling.

The quick tier does not import a file whose ``pytestmark`` puts all of its tests into another tier.

``--share K/N`` runs every Nth selected test, starting with the Kth, in collection order. The shares partition the tests
and spread the cases of a parametrized test evenly.

With ``FAIL_ON_SKIP=1``, a skipped test fails unless ``telegraft.harness.tests.skips`` lists it.

Hypothesis draws the same examples in every run and has no deadline, so a busy machine fails no test. It does not draw
constants from the project's modules, which would make examples depend on the tests that ran earlier in the process.
With ``--hypothesis-seed N``, it draws other examples, and more of them.
Trio's scheduler is seeded too, so tests in virtual time are reproducible.

Typer applications are converted to commands once, because the conversion takes longer than most calls.

Child processes get default signal handling. Shell scripts, nohup and CI runners start commands with SIGINT or SIGHUP
ignored, and children inherit that, so a command under test would never see a test's Ctrl-C. Caught signals, unlike
ignored ones, are reset by exec.
"""

import gc
import os
import re
import signal
from collections.abc import Generator, Iterator
from functools import cache
from pathlib import Path
from types import FrameType

import pytest
import structlog
import trio._core._run as scheduler
import typer.testing
from hypothesis import settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.entropy import deterministic_PRNG

from telegraft.dev.sizes import sized
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.harness.tests import skips
from telegraft.impl.tests.cleanup import AFTER_TEST

QUICK_TIER = "not long and not external"  # as in pyproject.toml
OTHER_TIER = re.compile(rb"^pytestmark = \[?pytest\.mark\.(long|external)\b", re.MULTILINE)

settings.register_profile("telegraft", derandomize=True, database=None, deadline=None)
settings.register_profile("fresh", derandomize=False, database=None, deadline=None)
settings.load_profile("telegraft")
providers.is_local_module_file = lambda path: False
gc.set_threshold(10_000)  # fewer collections save CPU time
structlog.get_config()["processors"][-1].exception_formatter = structlog.dev.plain_traceback  # rich ones are slow

# Converting an application is slow, so the result is reused until the application gets more commands.
_command_of = cache(lambda app, *_sizes: typer.main.get_command(app))
typer.testing._get_command = lambda app: _command_of(app, len(app.registered_commands), len(app.registered_groups))

# Hypothesis registers its generator at first use, and looks for an object that refers to it. It finds none
# once a command under test has called gc.freeze(), so the first use is here.
with deterministic_PRNG():
    pass


@pytest.fixture(autouse=True)
def _close_after_test() -> Iterator[None]:
    with AFTER_TEST:
        yield


@pytest.fixture(autouse=True)
def _seeded_scheduler(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(scheduler, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
    scheduler._r.seed(0)
    yield
    scheduler._r.seed()


@pytest.fixture
def virtual_clock() -> VirtualClock:
    """Run a trio test on the simulation's clock, which a simulated cluster needs."""
    return VirtualClock()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--share", metavar="K/N", default="1/1", help="run the Kth of N even shares of the selected tests")


def pytest_configure(config: pytest.Config) -> None:
    _share(config)  # reject an invalid value before collection
    catch_ignored_signals()
    if os.environ.get(skips.VARIABLE) == "1":
        config.pluginmanager.register(skips)
    if config.getoption("--hypothesis-seed") is not None:
        settings.load_profile("fresh")  # a derandomized test would ignore the seed


def catch_ignored_signals() -> None:
    """Give ignored stop signals a handler, so that child processes do not inherit them as ignored."""

    def ignore(number: int, frame: FrameType | None) -> None:
        pass

    # Commands that run in the test's own process need the KeyboardInterrupt of Python's handler.
    handlers = {signal.SIGINT: signal.default_int_handler, signal.SIGTERM: ignore, signal.SIGHUP: ignore}
    for number, handler in handlers.items():
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, handler)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, handlers)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if config.getoption("markexpr") != QUICK_TIER or not collection_path.match("test_*.py"):
        return None
    if OTHER_TIER.search(collection_path.read_bytes()):
        return True
    return None  # False would override pytest's own rules, such as --ignore


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector) -> Generator[None, object, object]:
    made = yield
    if not isinstance(made, list) or not made:
        return made

    texts = getattr(made[0].obj, "sample", None)
    names_a_case = any("[" in argument for argument in collector.config.args)
    if texts is None or names_a_case:
        return made
    return sized(sample_of(made, texts), made)


def sample_of(cases: list[pytest.Function], texts: tuple[str, ...]) -> list[pytest.Function]:
    """Return the cases of one test whose ids contain one of the texts."""
    ids = [case.name.partition("[")[2].removesuffix("]") for case in cases]
    for text in texts:
        if not any(text in case_id for case_id in ids):
            pytest.fail(f"{cases[0].originalname} has no case with {text!r} to keep in the gate", pytrace=False)
    return [case for case, case_id in zip(cases, ids, strict=True) if any(text in case_id for text in texts)]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    number, of = _share(config)
    left_out = [item for position, item in enumerate(items) if position % of != number - 1]
    if left_out:
        config.hook.pytest_deselected(items=left_out)
    items[:] = items[number - 1 :: of]


def pytest_collection_finish() -> None:
    gc.freeze()  # or each full collection would visit all tests and modules


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if terminalreporter.stats.get("deselected") and config.getoption("markexpr") == QUICK_TIER:
        terminalreporter.line('Only quick tests were selected. For the long ones too, add -m "not external".')


def _share(config: pytest.Config) -> tuple[int, int]:
    text: str = config.getoption("--share")
    parts = re.fullmatch(r"([0-9]+)/([0-9]+)", text)
    number, of = map(int, parts.groups()) if parts else (0, 0)
    if not 1 <= number <= of:
        raise pytest.UsageError(f"--share {text}: write K/N with K from 1 to N, such as 2/3")
    return number, of
