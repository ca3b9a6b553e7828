"""``telegraft bench files`` gives no rate for files that came back damaged."""

from types import SimpleNamespace

import pytest

from telegraft.harness.bench import files
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load.uploaders import FILE_BYTES, Uploaders, content_of


def test_download_with_other_bytes_fails_the_benchmark():
    message = SimpleNamespace(author=1, files=[SimpleNamespace(size=FILE_BYTES)])
    client = SimpleNamespace(iter_messages=lambda chat: [message], download=lambda chat, file: [content_of(2)])
    with pytest.raises(BenchmarkError, match="only 0 came back intact"):
        files._download_all(client, Uploaders([], [1], 7), FILE_BYTES)
