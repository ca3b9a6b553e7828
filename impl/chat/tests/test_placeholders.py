"""SQL placeholders are ``?`` or ``:name``. Python 3.12.0 to 3.12.3 warn about numbered ones on every execution."""

import re
from pathlib import Path

CHAT = Path(__file__).resolve().parents[1]


def test_no_statement_has_numbered_placeholders() -> None:
    files = sorted(file for file in CHAT.rglob("*.py") if "tests" not in file.relative_to(CHAT).parts)
    assert files
    assert [file.name for file in files if re.search(r"\?[0-9]", file.read_text(encoding="utf-8"))] == []
