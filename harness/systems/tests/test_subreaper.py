"""The subreaper adopts a program's orphans, and kills them when the program exits."""

import os
import subprocess
import sys

import pytest

from harness.systems.adapters import subreaper
from impl.runtime.supervisor import children_of

LEAVES_ORPHAN = "sh -c 'sleep 1000 & echo $!'; echo left; read line"
"""The inner shell ends at once. The outer one ends when it is told to."""


def test_an_orphan_is_a_child_of_the_reaper_and_ends_with_the_program():
    command = [sys.executable, "-P", subreaper.__file__, "sh", "-c", LEAVES_ORPHAN]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as running:
        orphan = int(running.stdout.readline())
        assert running.stdout.readline() == "left\n"
        assert orphan in children_of(running.pid)
        running.stdin.write("end\n")
        running.stdin.flush()
        assert running.wait() == 1
    with pytest.raises(ProcessLookupError):
        os.kill(orphan, 0)
