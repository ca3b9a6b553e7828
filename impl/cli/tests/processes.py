"""Waits for a process that a test expects to exit."""

import os
import signal
import subprocess


def require_end(parent, child_id):
    """Both have ended once nobody holds their common standard error any more."""
    try:
        parent.communicate(timeout=60)
    except subprocess.TimeoutExpired:
        os.kill(child_id, signal.SIGKILL)
        raise
