"""What the example applications share: the switch for their bugs, and their connections to PostgreSQL."""

import os
import threading

import psycopg

# A server that loses power closes no connections. Without keepalives, a query would wait two hours for its reply.
TIMEOUTS = {"connect_timeout": 2, "keepalives_idle": 2, "keepalives_interval": 1}

_thread = threading.local()


def selected_bug(*known: str) -> str:
    """Return the environment variable BUG, which is empty for the correct application."""
    bug = os.environ.get("BUG", "")
    if bug and bug not in known:
        raise SystemExit(f"Unknown BUG {bug!r}; expected one of {', '.join(known)}")
    return bug


def database() -> psycopg.Connection:
    """Return this thread's connection, or a new one if that has failed. Statements commit at once by default."""
    if not hasattr(_thread, "connection") or _thread.connection.closed:
        _thread.connection = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, **TIMEOUTS)
    return _thread.connection
