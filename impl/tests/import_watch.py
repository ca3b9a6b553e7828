"""Reports the modules that an event loop imports, in a process that a test has started.

It imports nothing that Python has not loaded at its start, because that could hide an import.
"""

import _thread
import sys

PREFIX = "imported on the event loop: "


def watch(*thread_ids):
    """From now on, write a line to standard error for each import on the calling thread or on one of the others."""
    watched = {_thread.get_ident(), *thread_ids}

    def audit(event, arguments):
        if event == "import" and _thread.get_ident() in watched:
            frame = sys._getframe(1)
            callers = []
            while frame is not None and len(callers) < 6:
                if "importlib" not in frame.f_code.co_filename:
                    callers.append(f"{frame.f_code.co_filename}:{frame.f_lineno}")
                frame = frame.f_back
            print(f"{PREFIX}{arguments[0]} by {' < '.join(callers)}\n", end="", file=sys.__stderr__, flush=True)

    sys.addaudithook(audit)


def imports_in(errors):
    """Return the reports in a process's standard error."""
    return [line.partition(PREFIX)[2] for line in errors.splitlines() if PREFIX in line]
