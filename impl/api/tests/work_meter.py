"""Counts a node's work per turn of its event loop and per hold of its state machine, whatever the machine's load.

A *turn* is what the loop does between two polls for I/O, including the queries and entries that it runs itself. A
*hold* is one call on the state machine's thread. Other threads block nobody and are not counted.
"""

import sqlite3
import sys
import threading
from collections import Counter, defaultdict
from contextlib import contextmanager
from pathlib import Path

from telegraft.impl.node.tests.counting import SOURCES
from telegraft.impl.node.threads.worker_thread import WorkerThread

INSTRUCTIONS_PER_COUNT = 25
"""Counting more often only costs time: each count is a call into Python, which the profiler then sees too."""

POLLS = ("poll", "control")  # of epoll and kqueue


class _ThreadState(threading.local):
    def __init__(self):
        self.counts = defaultdict(int)  # outside ``Meter.counting``, nothing reads them


class Meter:
    """The greatest counts of one turn or hold, and the total of SQLite instructions, since the last ``take``."""

    def __init__(self):
        self._found = Counter()
        self._local = _ThreadState()
        self._is_product = {}  # by file

    def take(self):
        found, self._found = self._found, Counter()
        return found

    @contextmanager
    def counting(self, span):
        """Count the work of this thread. ``span`` names the unit; None adds only to the total."""
        counts = self._local.counts = defaultdict(int)
        is_product = self._is_product

        def finish():
            self._found["instructions in total"] += counts["instructions"]
            for name, count in counts.items() if span else ():
                self._found[f"{name} per {span}"] = max(self._found[f"{name} per {span}"], count)
            counts.clear()

        def profile(frame, event, function):
            if event == "call" or event == "c_call":
                file = frame.f_code.co_filename
                if file not in is_product:
                    is_product[file] = file.startswith(SOURCES) and Path(file).parent.name != "tests"
                if is_product[file]:
                    counts["calls"] += 1
                if span == "turn" and event == "c_call" and function.__name__ in POLLS:
                    finish()

        sys.setprofile(profile if span else None)
        try:
            yield
        finally:
            sys.setprofile(None)
            finish()

    def _count_row(self, _cursor, row):
        self._local.counts["rows"] += 1
        return row

    def watch(self, connection, handler=None, period=0):
        """Count a connection's rows and instructions. Call the product's progress ``handler`` every ``period``."""
        instructions = 0

        def on_progress():
            nonlocal instructions
            self._local.counts["instructions"] += INSTRUCTIONS_PER_COUNT
            instructions += INSTRUCTIONS_PER_COUNT
            return handler is not None and instructions % period < INSTRUCTIONS_PER_COUNT and handler()

        connection.row_factory = self._count_row
        sqlite3.Connection.set_progress_handler(connection, on_progress, INSTRUCTIONS_PER_COUNT)

    def connect(self, *arguments, **options):
        """Open a database that the product's progress handler cannot unwatch; for ``Environment.connect_database``."""
        meter = self

        class Watched(sqlite3.Connection):
            def set_progress_handler(self, handler, period):
                meter.watch(self, handler, period)

        return sqlite3.connect(*arguments, **options, factory=Watched)

    def worker(self, name, cancel_timeout_s):
        """Create a thread; for ``Environment.worker``."""
        meter = self

        class Watched(WorkerThread):
            def begin(self, function, /, *arguments):
                super().begin(meter.counting("hold")(function), *arguments)

        return (Watched if name == "state machine" else WorkerThread)(name, cancel_timeout_s)
