"""The root conftest restores signal handling for the processes that tests start."""

import signal
import subprocess
import sys

import pytest
from conftest import catch_ignored_signals

pytestmark = pytest.mark.long

STOPPING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
TELL = "import signal, sys; print([int(n) for n in map(int, sys.argv[1:]) if signal.getsignal(n) is signal.SIG_IGN])"


def ignored_by_a_child() -> str:
    command = [sys.executable, "-P", "-S", "-c", TELL, *(str(int(number)) for number in STOPPING)]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


@pytest.fixture
def in_the_background():
    """The signals as a shell script, nohup or a CI runner leaves them to the commands that it starts."""
    before = {number: signal.signal(number, signal.SIG_IGN) for number in STOPPING}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("in_the_background")
def test_a_command_under_test_can_be_stopped_where_the_tests_cannot():
    assert ignored_by_a_child() == str([int(number) for number in STOPPING])
    catch_ignored_signals()
    assert ignored_by_a_child() == "[]"
    signal.raise_signal(signal.SIGHUP)  # and the tests go on
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGINT)
