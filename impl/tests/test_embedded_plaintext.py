"""An embedded node refuses to talk in plaintext beyond loopback."""

import ast
import shlex

import pytest
from typer.testing import CliRunner

from telegraft.embedded import ConfigError, NotDone, open_node
from telegraft.impl.cli.app import app
from telegraft.impl.embedded.tests.clusters import Journal
from telegraft.impl.transport.tests.endpoints import free_port

ELSEWHERE = "192.0.2.1:9201"


def opened(**options):
    """Open a sole voter. It advertises an address beyond loopback, but listens on loopback and has nobody to dial."""
    addresses = {"peers": {1: ELSEWHERE}, "peer": f"127.0.0.1:{free_port()}"}
    return open_node(Journal(), node_id=1, data_dir="data", bootstrap=True, tick_ms=2, **addresses | options)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("accepts_risk", [False, True])
async def test_a_node_beyond_loopback_opens_only_with_the_printed_arguments(tmp_path, accepts_risk):
    with pytest.raises(ConfigError) as refusal:
        async with opened():
            pass
    assert not list(tmp_path.iterdir())

    command, *lines = (line.strip() for line in str(refusal.value).splitlines() if line.startswith("    "))
    assert CliRunner().invoke(app, shlex.split(command)[1:]).exit_code == 0
    chosen = "".join(line for line in lines if ("allow_plain" in line) == accepts_risk)
    arguments = ast.parse(f"f({chosen})", mode="eval").body.keywords
    async with opened(**{one.arg: ast.literal_eval(one.value) for one in arguments}) as node:
        assert await node.execute("a") == 1

    with pytest.raises(ConfigError, match="one node at a time"):
        async with opened():
            pass


@pytest.mark.long
async def test_a_node_on_loopback_does_not_greet_a_new_member_elsewhere(monkeypatch):
    async def dial(*_):
        raise AssertionError("the node has dialed")

    monkeypatch.setattr("telegraft.impl.embedded.membership.dial", dial)
    address = f"127.0.0.1:{free_port()}"
    async with opened(peers={1: address}, peer=address) as node:
        with pytest.raises(NotDone, match="peer_allow_plain"):
            await node.add_member(2, ELSEWHERE)
