"""Backups and recoveries of stopped nodes whose log has commands of a plug-in."""

import json
from contextlib import closing

import pytest

from telegraft.impl.chat.commands import CustomQuery
from telegraft.impl.chat.node.data_directory import DATABASE, open_chat_directory
from telegraft.impl.chat.node.offline_check import Agreement
from telegraft.impl.chat.rules import plugin as plugin_rules
from telegraft.impl.chat.tests.custom import KV, entry
from telegraft.impl.cli.backups.backup import PLUGIN_DOUBTS, CannotSave, save
from telegraft.impl.cli.backups.recover import NOTHING_LOST, recover
from telegraft.impl.cli.backups.restore import restore
from telegraft.impl.cli.tests.stopped_nodes import config, stopped_follower
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.peer_pins import Pin, Pins

pytestmark = pytest.mark.long

KEYS = ("a", "b", "c")
ACKNOWLEDGED = dict.fromkeys(KEYS, "acknowledged")


def opened(node):
    return closing(open_chat_directory(RealDisk(), node, node.data_dir / DATABASE))


def stopped_node(tmp_path, node_id=1, *, is_damaged=False):
    program = tmp_path / "program.py"
    program.write_text(KV.read_text())
    node = stopped_follower(tmp_path, applied=5, node_id=node_id).model_copy(update={"state_machine": program})
    Pins(RealDisk(), node.data_dir).add([Pin(3, 1, "a common peer")])
    with opened(node) as directory:
        for key in KEYS:
            command = entry(directory.machine, {"put": key, "value": "acknowledged"}, txn_id=key)
            logged = Entry(command.index, 3, command.payload)
            directory.wal.append(None, [logged])
            directory.wal.sync()
            directory.machine.apply([logged])
        if is_damaged:
            with directory.machine.database.conn as connection:
                connection.execute("UPDATE custom_rows SET value = '\"damaged\"' WHERE key = 'a'")
    return node


def change_program(node):
    changed = 'state[key] = "other" if key == "a" else value'
    node.state_machine.write_text(KV.read_text().replace("state[key] = value", changed, 1))


def without_plugin(node):
    return node.model_copy(update={"state_machine": None})


def rows_in(tmp_path, backup):
    node = config(tmp_path / "inspected", 1).model_copy(update={"state_machine": KV})
    restore(node, backup)
    with opened(node) as directory:
        return json.loads(directory.machine.query(CustomQuery(0, '{"list": ""}')).value)


def test_backup_omits_a_damaged_row(tmp_path, capfd):
    save(stopped_node(tmp_path, is_damaged=True), tmp_path / "saved")
    assert "warning" not in capfd.readouterr().err
    assert rows_in(tmp_path, tmp_path / "saved") == ACKNOWLEDGED


@pytest.mark.parametrize("change", ["changed", "failing", "removed"])
def test_backup_with_another_program_keeps_the_database_and_warns(tmp_path, capfd, change):
    node = stopped_node(tmp_path)
    change_program(node)
    if change == "failing":
        node.state_machine.write_text(KV.read_text().replace("state[key] = value", "raise SystemExit(1)", 1))
    save(without_plugin(node) if change == "removed" else node, tmp_path / "saved")
    assert rows_in(tmp_path, tmp_path / "saved") == ACKNOWLEDGED
    assert PLUGIN_DOUBTS[Agreement.OTHER_PROGRAM] in capfd.readouterr().err


def test_backup_prefers_the_log_if_the_recorded_effects_do_not_explain_a_difference(tmp_path, capfd, monkeypatch):
    monkeypatch.setattr(plugin_rules, "DIGESTS_KEPT", 2)
    save(stopped_node(tmp_path, is_damaged=True), tmp_path / "saved")
    assert rows_in(tmp_path, tmp_path / "saved") == ACKNOWLEDGED
    assert PLUGIN_DOUBTS[Agreement.UNCLEAR] in capfd.readouterr().err


def test_second_recovery_without_the_plugin_keeps_the_database(tmp_path, capfd, monkeypatch):
    monkeypatch.setattr(plugin_rules, "DIGESTS_KEPT", 2)
    node = stopped_node(tmp_path)
    change_program(node)
    recover([node], tmp_path / "replayed")
    assert PLUGIN_DOUBTS[Agreement.UNCLEAR] in capfd.readouterr().out
    recover([without_plugin(node)], tmp_path / "saved")
    assert rows_in(tmp_path, tmp_path / "saved") == ACKNOWLEDGED


def test_recovery_with_a_changed_program_keeps_the_database_and_reports_that(tmp_path, capfd):
    nodes = [stopped_node(tmp_path, node_id) for node_id in (1, 2)]
    change_program(nodes[0])
    recover(nodes, tmp_path / "saved")
    assert rows_in(tmp_path, tmp_path / "saved") == ACKNOWLEDGED
    output = capfd.readouterr().out
    assert PLUGIN_DOUBTS[Agreement.OTHER_PROGRAM] in output
    assert NOTHING_LOST not in output


def test_recovery_uses_the_log_if_any_newest_database_equals_its_replay(tmp_path, capfd, monkeypatch):
    monkeypatch.setattr(plugin_rules, "DIGESTS_KEPT", 2)
    recover([stopped_node(tmp_path, 1, is_damaged=True), stopped_node(tmp_path, 2)], tmp_path / "saved")
    assert NOTHING_LOST in capfd.readouterr().out
    assert rows_in(tmp_path, tmp_path / "saved") == ACKNOWLEDGED


@pytest.mark.parametrize("plugin", ["missing", "failing"])
def test_recovery_without_a_working_plugin_and_a_database_changes_nothing(tmp_path, plugin):
    node = stopped_node(tmp_path)
    for file in node.data_dir.glob(f"{DATABASE}*"):
        file.unlink()
    node.state_machine.write_text("raise SystemExit(1)")
    if plugin == "missing":
        node = without_plugin(node)
    before = sorted(node.data_dir.iterdir())
    with pytest.raises(CannotSave, match="the option state_machine"):
        recover([node], tmp_path / "saved")
    assert sorted(node.data_dir.iterdir()) == before
    assert not [*tmp_path.glob("saved*")]
