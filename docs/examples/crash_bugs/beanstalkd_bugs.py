"""beanstalkd 1.12 loses acknowledged jobs, although `-b` keeps a binlog and `-f0` syncs every write.

A compaction deletes the oldest binlog before it has copied that file's last job, so a kill in between loses the job
(`kill`). After one failed read at a start (`eio`), the server logs a warning, and then deletes the intact file.
"""

from contextlib import AbstractContextManager

from crash import Crash, exchange, main, server

PORT = 24244


def execute(command: str) -> str:
    reply = exchange(PORT, command, "(.*)")
    if not reply:
        raise ConnectionError("the server has closed the connection")
    return reply


def beanstalkd() -> AbstractContextManager[None]:
    """Small binlogs make compactions frequent."""
    return server(f"beanstalkd -l 127.0.0.1 -p {PORT} -b . -f0 -s 4096 -z 64", PORT, lambda: execute("list-tube-used"))


def put() -> str:
    return execute("put 1 0 30 4\r\nwork").removeprefix("INSERTED ")


def prepare() -> None:
    with beanstalkd():
        assert put() == "1"


def write() -> None:
    with beanstalkd():
        for _ in range(100):
            execute(f"delete {put()}")


def read() -> str:
    with beanstalkd():
        jobs = exchange(PORT, "stats", r"current-jobs-ready: (\d+)")
        return f"job 1 is {'present' if execute('peek 1').endswith(' 1 4') else 'lost'}; {jobs} jobs"


main(
    prepare,
    write,
    read,
    kill=Crash("write:when=7", "binlog.3"),  # the first write after the deletion of binlog.1
    eio=Crash("read:when=2", "binlog.1", error="EIO"),
)
