import pytest

from telegraft.harness.cluster.machines import private_network


@pytest.fixture
def flags(tmp_path):
    if obstacle := private_network.describe_obstacle():
        pytest.skip(obstacle)

    def flags(text, *more):
        (tmp_path / "store.toml").write_text(text)
        return [f"--system={tmp_path}/store.toml", f"--out={tmp_path}", "--seed=1", "--nodes=2", "--no-report", *more]

    return flags
