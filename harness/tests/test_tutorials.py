"""The commands of the tutorials and guides work as written, and print what the pages show."""

import os
import re
import shutil

import pytest

from harness.tests.local_cluster import contiguous_ports
from harness.tests.tutorial_runner import DOCS, PAGES, follow


def on_free_ports(page):
    """Move a development cluster off its default ports, where the developer's own may be running."""
    first = contiguous_ports(6)
    page = re.sub(r"(?<=:)810([1-3])\b", lambda port: str(first + int(port[1]) - 1), page)
    return page.replace("$ telegraft cluster up", f"$ telegraft cluster up --http-port {first} --peer-port {first + 3}")


@pytest.mark.long
@pytest.mark.parametrize("name", [page.relative_to(DOCS).as_posix() for page in PAGES])
def test_commands_print_what_the_page_shows(name, tmp_path):
    page = (DOCS / name).read_text("utf-8")
    if "curl " in page and shutil.which("curl") is None:
        pytest.skip("this page needs curl (Debian: apt install curl)")
    shutil.copytree(DOCS / "examples", tmp_path / "docs/examples")
    follow(on_free_ports(page), tmp_path)


@pytest.mark.long
@pytest.mark.skipif(shutil.which("curl") is None, reason="the HTTP guide needs curl (Debian: apt install curl)")
def test_requests_of_the_http_guide_get_the_shown_responses(tmp_path, monkeypatch):
    # The later pages continue the session of the first.
    names = ("http_api", "timeline", "subscriptions", "http_protocol", "accounts")
    guide = "\n".join((DOCS / f"chat/{name}.md").read_text("utf-8") for name in names)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    follow(on_free_ports(guide), tmp_path)


@pytest.mark.parametrize(
    ("session", "message"),
    [
        ("$ echo invalid\nvalid ...", "printed"),
        ("$ false", "exited with 1"),
        ("$ true\n$ echo $?\n1", "printed"),
        ("$ echo failed &\nready", "printed"),
        ("true", "no commands"),
    ],
)
def test_page_with_a_wrong_result_fails(session, message, tmp_path):
    with pytest.raises(AssertionError, match=message):
        follow(f"```console\n{session}\n```\n", tmp_path)


SAMPLE = """Save this as `server.sh`:

```sh
echo $$ > pid; echo ready; exec sleep 60
```

```console
$ sh server.sh &
ready
$ DRINK=\\
tea
$ cat <<EOF
green $DRINK.
and milk
EOF
... tea.
...
$ (exit 3)
$ echo $?
3
```
"""


def test_session_keeps_its_state_between_commands_and_stops_its_jobs(tmp_path):
    follow(SAMPLE, tmp_path)
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)
