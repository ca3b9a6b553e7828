"""``telegraft bench files`` measures real nodes, and gives no rate for files that came back damaged."""

import json
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from harness.bench import files
from harness.bench.cli import bench_app
from harness.bench.framework import BenchmarkError
from harness.bench.load.uploaders import FILE_BYTES, Uploaders, content_of


def test_download_with_other_bytes_fails_the_benchmark():
    message = SimpleNamespace(author=1, files=[SimpleNamespace(size=FILE_BYTES)])
    client = SimpleNamespace(iter_messages=lambda chat: [message], download=lambda chat, file: [content_of(2)])
    with pytest.raises(BenchmarkError, match="only 0 came back intact"):
        files._download_all(client, Uploaders([], [1], 7), FILE_BYTES)


@pytest.mark.nightly
def test_short_run_stores_the_files_and_reports_the_rates(tmp_path):
    options = ["--mib", "25", "--rounds", "1", "--duration", "0.2", "--dir", str(tmp_path), "--json"]
    done = CliRunner().invoke(bench_app, ["files", *options])
    assert done.exit_code == 0, done.output
    figures = {figure["name"]: figure for figure in json.loads(done.stdout)["figures"]}
    assert figures["disk per node"]["detail"] == "for 25 MiB of files"
    assert figures["upload, 10 users"]["value"] > 0
    assert figures["download, 1 user"]["value"] > 0
