"""Runs the command that the page of a trace offers, as a shell would."""

import os
import re
import subprocess
import sys
from html import unescape
from pathlib import Path


def command_of(page):
    return unescape(re.search(r'<pre id="command"[^>]*>(.*?)</pre>', Path(page).read_text("utf-8"), re.DOTALL)[1])


def run_command_of(page):
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    shell = ["sh", "-c", command_of(page)]
    return subprocess.run(shell, env=os.environ | {"PATH": path}, capture_output=True, text=True, check=False)
