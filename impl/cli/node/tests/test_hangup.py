"""SIGHUP asks for a reload, and ends none of a node's processes."""

import os
import subprocess
import sys

import pytest

from telegraft.impl.plugin import launch

HANG_UP = "signal.raise_signal(signal.SIGHUP)"


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "start"), [("cli.node.node_process", "run_node"), ("chat.out_of_process.server", "run_state_machine")]
)
def test_process_without_a_handler_survives_a_hangup(module, start):
    program = f"""
import signal, telegraft.impl.cli.node.startup, telegraft.impl.{module} as process
process.main = lambda *_, **__: print({HANG_UP} or "alive")
telegraft.impl.cli.node.startup.{start}("unused")
"""
    assert subprocess.check_output([sys.executable, "-P", "-c", program], text=True) == "alive\n"


@pytest.mark.long
def test_plugin_survives_a_hangup():
    command = [sys.executable, "-P", launch.__file__, str(os.getpid()), "sh", "-c", "kill -HUP $$; echo alive"]
    assert subprocess.check_output(command, text=True) == "alive\n"
