"""An adapter with a hook that the harness no longer calls is refused, because its run could wrongly be valid."""

import pytest

from telegraft.harness.systems.registry import SystemUnusable, load
from telegraft.harness.systems.tests.forked_commands import run_command

STORE = """
from telegraft.harness.systems.tests import small_system

class Store(small_system.SmallStore):
"""

SUBCLASS = """
    pass

from telegraft.harness.system_runs.system_run import SystemRun

class Audited(SystemRun):
    async def work(self, workload, cluster):
        await super().work(workload, cluster)
        self.all_exited = "the audit failed"
"""

REFUSED = {
    "subclass": (SUBCLASS, ["store.py", "system_runs"]),
    "is_whole": ("    def is_whole(self, sites): return False", ["`is_whole`", "`is_healthy`"]),
}


@pytest.fixture
def adapter(tmp_path):
    def write(body):
        (tmp_path / "store.py").write_text(STORE + body)
        return str(tmp_path / "store.py")

    return write


@pytest.mark.long
@pytest.mark.parametrize("hook", REFUSED)
def test_run_is_refused_with_advice(hook, adapter, tmp_path):
    body, words = REFUSED[hook]
    options = ["--nodes=1", "--faults=none", "--duration=2", f"--out={tmp_path / 'runs'}"]
    done = run_command(["harness", "run", f"--system={adapter(body)}", *options])
    assert done.returncode == 2
    assert [word for word in words if word not in done.stderr] == []
    assert not (tmp_path / "runs").exists()


def test_health_check_of_a_mixin_is_refused_too(adapter):
    body = "    pass\nclass Mixin:\n    def is_whole(self, sites): ...\nclass Mixed(Mixin, Store): ..."
    with pytest.raises(SystemUnusable, match="`is_whole` of Mixed"):
        load(adapter(body))


def test_adapter_with_a_health_check_may_have_a_helper_of_any_name(adapter):
    body = "    def is_whole(self): return 7\n    def is_healthy(self, sites): return self.is_whole()"
    assert load(adapter(body))().is_healthy({}) == 7
