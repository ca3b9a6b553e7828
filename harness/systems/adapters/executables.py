"""Locates third-party executables and client libraries, and queries versions."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

VERSION = re.compile(r"\d+(?:\.\d+)+")

VERSION_TIMEOUT_S = 10.0


def find(program: str, *folders: str) -> str:
    """Return a program's path, or "". Searches PATH, this Python's folder, and then ``folders``."""
    places = [os.environ.get("PATH", os.defpath), str(Path(sys.executable).parent), *folders]
    return shutil.which(program, path=os.pathsep.join(places)) or ""


def version(*command: str) -> str:
    """Run the command and return the first version number that it prints, or ""."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=VERSION_TIMEOUT_S, check=False)
    except OSError, subprocess.TimeoutExpired:
        return ""
    found = VERSION.search(done.stdout + done.stderr)
    return found[0] if found else ""
