"""WiredTiger 3.2.1 acknowledges the commit that fills a log before syncing it. Needs cc and libwiredtiger-dev.

`wiredtiger.h` says that `transaction_sync` syncs the log on every commit.
"""

import ctypes
import signal
import subprocess
import time
from pathlib import Path

from crash import Crash, main

BINDING = """
#include <wiredtiger.h>
static WT_CURSOR *cursor;

int open_table(void) {
    WT_CONNECTION *connection;
    WT_SESSION *session;
    const char *settings = "create,log=(enabled,file_max=100K),transaction_sync=(enabled,method=fsync)";
    return wiredtiger_open(".", NULL, settings, &connection)
        || connection->open_session(connection, NULL, NULL, &session)
        || session->create(session, "table:rows", "key_format=r,value_format=S")
        || session->open_cursor(session, "table:rows", NULL, "append", &cursor);
}

int append_row(const char *value) {
    cursor->set_value(cursor, value);
    return cursor->insert(cursor);
}

int count_rows(void) {
    int rows = 0;
    while (cursor->next(cursor) == 0) rows++;
    return rows;
}
"""


def prepare() -> None:
    command = ["cc", "-shared", "-fPIC", "-o", "binding.so", "-xc", "-", "-lwiredtiger"]
    subprocess.run(command, input=BINDING, text=True, check=True)


def open_table() -> ctypes.CDLL:
    table = ctypes.CDLL("./binding.so")
    assert table.open_table() == 0
    return table


def write() -> None:
    table = open_table()
    time.sleep(1.5)  # a background thread allocates the next log
    next_log = Path("WiredTigerLog.0000000002")
    while not next_log.exists():
        assert table.append_row(b"x" * 5000) == 0

    # Another thread would soon sync the full log.
    print("finished", flush=True)
    signal.raise_signal(signal.SIGKILL)


main(prepare, write, lambda: f"{open_table().count_rows()} rows", power=Crash(cut_after_s=0))
