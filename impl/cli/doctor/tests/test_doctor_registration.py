"""``telegraft doctor`` tells whether registration is open, also in the database of an earlier release."""

from contextlib import closing

import pytest

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.migration import FORMAT_12_SCHEMA
from telegraft.impl.cli.doctor.inspection import _is_registration_open

APPOINT = "INSERT INTO administrators VALUES (1)"
OPEN = "INSERT INTO opened_registration VALUES (1)"
CLOSE = "INSERT INTO closed_names VALUES ('*')"
AS_FORMAT_11 = [f"DROP TABLE {table}" for table in FORMAT_12_SCHEMA]


@pytest.mark.parametrize(
    ("statements", "is_open"),
    [
        ([], False),
        ([APPOINT], False),
        ([APPOINT, OPEN], True),
        ([APPOINT, *AS_FORMAT_11], True),
        ([APPOINT, CLOSE, *AS_FORMAT_11], False),
    ],
)
def test_registration_is_reported_by_the_rules_in_force(tmp_path, statements, is_open):
    path = tmp_path / "chat.db"
    with closing(ChatStateMachine.open(path)) as machine, machine.database.conn as connection:
        for statement in statements:
            connection.execute(statement)
    assert _is_registration_open(path) is is_open
