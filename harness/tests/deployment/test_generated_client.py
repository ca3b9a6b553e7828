"""A client that openapi-python-client generates from a real node's description, against that node."""

import json
import subprocess
from pathlib import Path

import pytest

from telegraft.harness.bench.load.cluster import temporary_cluster
from telegraft.harness.tests.deployment.programs import program
from telegraft.impl.api.openapi import OPERATIONS

pytestmark = pytest.mark.external

PROGRAM = Path(__file__).with_name("generated_client_program.py")
CONFIG = {"post_hooks": [], "content_type_overrides": {"application/x-ndjson": "application/octet-stream"}}


def test_generated_client_has_every_operation_and_pages_and_deletes_correctly(tmp_path):
    def run(*command):
        subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": str(tmp_path)}, check=True, timeout=300)

    generator = Path(program("openapi-python-client")).resolve()
    (tmp_path / "config.json").write_text(json.dumps(CONFIG))
    with temporary_cluster(1, tmp_path) as (url,):
        options = ["--meta=none", "--output-path=generated", "--config=config.json", "--fail-on-warning"]
        run(generator, "generate", f"--url={url}/openapi.json", *options)
        assert len([*tmp_path.glob("generated/api/default/[a-z]*.py")]) == len(OPERATIONS)
        run(generator.with_name("python"), PROGRAM, url)  # its dependencies conflict with ours
