"""HSQLDB 2.7.1 loses the first commit after a checkpoint in a power loss. Needs a JDK, and hsqldb.jar in CLASSPATH.

The write delay is off, so the commit syncs the log. But the rename that marks the database as modified is not synced,
and recovery ignores the log of a database that is not marked.
"""

import subprocess
from pathlib import Path

from crash import JOURNAL_COMMIT_S, Crash, main

SHELL = """
class Shell {
    public static void main(String[] statements) throws Exception {
        var url = "jdbc:hsqldb:file:shop;hsqldb.write_delay=false;hsqldb.lock_file=false";
        var session = java.sql.DriverManager.getConnection(url).createStatement();
        for (var statement : statements) {
            if (statement.matches("[0-9]+")) {
                Thread.sleep(1000 * Long.parseLong(statement));
            } else if (session.execute(statement)) {
                for (var rows = session.getResultSet(); rows.next(); ) System.out.print(rows.getString(1));
            }
        }
        Runtime.getRuntime().halt(0);
    }
}
"""


def execute(*statements: str) -> str:
    """A number in place of a statement is a pause in seconds."""
    return subprocess.check_output(["java", "Shell.java", *statements], text=True)


def prepare() -> None:
    Path("Shell.java").write_text(SHELL)
    execute("CREATE CACHED TABLE items (number INTEGER)")


def write() -> None:
    execute("INSERT INTO items VALUES 1", "CHECKPOINT", str(JOURNAL_COMMIT_S), "INSERT INTO items VALUES 2")


main(prepare, write, lambda: f"{execute('SELECT count(*) FROM items')} of 2 rows", power=Crash(cut_after_s=0))
