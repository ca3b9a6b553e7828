"""The directories and backups of embedded services that earlier releases stored still open without loss.

``telegraft.dev.compatibility.released_data.embedded`` wrote each ``embedded.tar.xz``, with the default limits on stored
responses.
"""

import json
from functools import partial
from pathlib import Path

import pytest

from telegraft.dev.compatibility.released_data import embedded
from telegraft.dev.compatibility.released_data.embedded import final_options, new_machine, submit
from telegraft.embedded import restore
from telegraft.harness.tests.released_folders import RELEASED, format_of, unpack
from telegraft.impl.embedded.tests.clusters import alone, retried, running

pytestmark = pytest.mark.long


def since(format_number: int):
    folders = [folder for folder in RELEASED if format_of(folder) >= format_number]
    return pytest.mark.parametrize("released", folders, ids=lambda folder: folder.name)


async def check_service(nodes, answers: Path) -> None:
    expected = json.loads(answers.read_text(encoding="utf-8"))
    for node in nodes:
        assert await retried(node.query) == expected["jobs"]

    # New commands come first, because they enforce this release's limits on what is stored.
    new_jobs = [("new", embedded.LARGE_BYTES), (None, 100), (None, 100)]
    for number, (request_id, size_bytes) in enumerate(new_jobs, len(expected["jobs"]) + 1):
        assert (await submit(nodes[-1], request_id, size_bytes))["number"] == number
    for request_id, size_bytes, response in expected["retries"]:
        assert await submit(nodes[0], request_id, size_bytes) == response, request_id

    for node in nodes:
        assert len(await retried(node.query)) == number
        assert not {"state-diverged", "state-disputed"} & set(node.status().alarms)


@since(embedded.FIRST_FORMAT)
async def test_released_directories_keep_their_state_and_responses_after_new_commands(released: Path, tmp_path: Path):
    unpack(released / "embedded.tar.xz", tmp_path)
    folder = tmp_path / "embedded"
    machine = partial(new_machine, format_of(released))
    options = final_options(format_of(released))

    async with running(folder, embedded.NODES, machine=machine, bootstrap=False, **options) as cluster:
        jobs = await retried(cluster.nodes[1].query)
        assert 0 < cluster.machines[1].restored_jobs < len(jobs), "the data has a snapshot and a log after it"
        await check_service(list(cluster.nodes.values()), folder / "expected.json")


@since(embedded.FIRST_FORMAT_WITH_CONTEXT)
async def test_released_backup_is_restored_with_its_responses(released: Path, tmp_path: Path):
    unpack(released / "embedded.tar.xz", tmp_path)
    folder = tmp_path / "embedded"
    restore(folder / "backup", node_id=1, peers={1: "127.0.0.1:1"}, data_dir=tmp_path / "new", cluster="again")

    async with alone(tmp_path / "new", new_machine(format_of(released)), cluster="again", bootstrap=False) as node:
        await check_service([node], folder / "backup.json")
