"""The recipe for nightly backups: the manual's commands and those of the unit, against a real node."""

import os
import re
import shlex
import stat
import subprocess
import sysconfig
import time

import pytest

from telegraft.harness.tests.deployment.programs import DEPLOY
from telegraft.harness.tests.deployment.single_node import single_node
from telegraft.impl.cli.tests.stopped_nodes import users_in

PAGE = (DEPLOY.parent / "docs/operations/backups.md").read_text(encoding="utf-8")
UNIT = (DEPLOY / "systemd/telegraft-backup.service").read_text(encoding="utf-8")
SCRIPTS = sysconfig.get_path("scripts")
DAY_S = 24 * 60 * 60


class Machine:
    """Keeps the files of the recipe below ``root``."""

    def __init__(self, root):
        self._root = root
        self.backups = self.path_of("WorkingDirectory")
        (state,) = self._settings("StateDirectory")
        for folder in ("etc/telegraft", "etc/systemd/system", f"var/lib/{state}"):
            (root / folder).mkdir(parents=True)

    def _settings(self, name):
        return re.findall(rf"^{name}=(.*)", UNIT, re.MULTILINE)

    def path_of(self, setting):
        (path,) = self._settings(setting)
        return self._root / path.removeprefix("/")

    def install(self, **variables):
        """Run the manual's commands. ``systemctl`` only checks that its unit is installed."""
        (script,) = [block for block in re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL) if "--backup" in block]
        script = 'systemctl() { for unit; do :; done; test -f "/etc/systemd/system/$unit"; }\n' + script
        environment = os.environ | variables | {"PATH": SCRIPTS + os.pathsep + os.environ["PATH"]}
        command = ["sh", "-ec", script.replace("/etc/", f"{self._root}/etc/")]
        subprocess.run(command, cwd=DEPLOY.parent, env=environment, check=True)

    def run_unit(self):
        """Run the commands as systemd does for ``Type=oneshot``, and return their exit codes."""
        variables = dict(line.split("=", 1) for line in self.path_of("EnvironmentFile").read_text().splitlines())
        codes = []
        for line in self._settings("ExecStart"):
            assert not re.search(r"[$%]", re.sub(r"\$\$|%%", "", line)), "systemd would expand this"
            text = line.removeprefix("-").replace("$$", "$").replace("%%", "%").replace("/opt/telegraft/bin", SCRIPTS)
            done = subprocess.run(shlex.split(text), cwd=self.backups, env=os.environ | variables, check=False)
            codes.append(done.returncode)
            if done.returncode and not line.startswith("-"):
                break
        return codes

    def old_file(self, name, days):
        file = self.backups / name
        file.touch()
        written_s = time.time() - days * DAY_S
        os.utime(file, (written_s, written_s))
        return file


@pytest.mark.long
def test_unit_takes_a_restorable_backup_and_deletes_old_ones_only_then(tmp_path):
    machine = Machine(tmp_path / "machine")
    with single_node(tmp_path) as node:
        ann = node.new_account(join_secret=node.claim_secret())
        machine.install(TELEGRAFT_URL=node.url, TELEGRAFT_TOKEN=ann["token"])
        assert ann["token"] not in machine.path_of("EnvironmentFile").read_text()

        kept = {machine.old_file("chat-3Z.backup", days=13.9), machine.old_file("chat-by-hand.backup", days=99)}
        machine.old_file("chat-2Z.backup", days=14.1)
        machine.old_file("chat-1Z.backup.part", days=15)
        assert machine.run_unit() == [0, 0, 0]
        (backup,) = set(machine.backups.iterdir()) - kept
        assert users_in(tmp_path, backup) == 1
        for secret in (backup, machine.path_of("EnvironmentFile")):
            assert stat.S_IMODE(secret.stat().st_mode) == 0o600

        backup.unlink()  # the next one may have the same name
        kept.add(machine.old_file("chat-0Z.backup", days=99))
        node.call(ann["token"], "DELETE", "/sessions")
        assert machine.run_unit() == [0, 1]
        assert set(machine.backups.iterdir()) == kept
