"""The commands of the tutorials and guides work as written in a plain installation, and print what the pages show."""

import json
import os
import re
import shlex
import shutil
import subprocess
from xml.etree import ElementTree

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.cluster.machines import private_network
from telegraft.harness.tests.installation import USER_MODULES, write_files
from telegraft.harness.tests.local_cluster import contiguous_ports
from telegraft.harness.tests.manual.tutorial_runner import DOCS, PAGES, follow

FAULTS_TUTORIAL = DOCS / "faults/tutorial.md"
PROTOCOL_TUTORIAL = DOCS / "conformance/own_protocol.md"
OTHER_PAGES = [page for page in PAGES if page not in (FAULTS_TUTORIAL, PROTOCOL_TUTORIAL)]

DEMO_PART, BUG_PART, SHRINKING_PART = re.split("## Catch a bug|## Shrink a failure", FAULTS_TUTORIAL.read_text("utf-8"))

HARNESS_SECTION = "## Break a server, and check its steps"
"""From here on, the tutorial on protocols needs a private network."""

CORRECTION = "Require both votes"
"""From here on, the tutorial on protocols repeats its longest run without the bug."""

README_EXAMPLE = "## Test other software"
"""Before this, the README runs the demo twice for 30 s. The tutorial on faults has a shorter demo."""


def on_free_ports(page):
    """Move a development cluster off its default ports, where the developer's own may be running."""
    first = contiguous_ports(6)
    page = re.sub(r"(?<=:)810([1-3])\b", lambda port: str(first + int(port[1]) - 1), page)
    return page.replace("$ telegraft cluster up", f"$ telegraft cluster up --http-port {first} --peer-port {first + 3}")


@pytest.mark.long
@sampled("chat/", "histories/", "embedding/", "models")
@pytest.mark.parametrize("name", [page.relative_to(DOCS).as_posix() for page in OTHER_PAGES])
def test_commands_print_what_the_page_shows(name, installation, tmp_path):
    page = (DOCS / name).read_text("utf-8")
    if "curl " in page and shutil.which("curl") is None:
        pytest.skip("this page needs curl (Debian: apt install curl)")
    if name == "faults/libraries.md" and (obstacle := private_network.describe_obstacle()):
        pytest.skip(obstacle)
    shutil.copytree(DOCS / "examples", tmp_path / "docs/examples")
    write_files(tmp_path, USER_MODULES)
    with_extra = f"PYTHONPATH=$PYTHONPATH:{shlex.quote(str(installation.addition('verify')))}"
    page = page.replace("$ telegraft model contracts", f"$ {with_extra} telegraft model contracts")
    follow(on_free_ports(page), tmp_path, installation.variables(tmp_path))


@pytest.mark.long
def test_the_examples_of_the_readme_find_their_bugs(installation, tmp_path):
    readme = (DOCS.parent / "README.md").read_text("utf-8")
    assert f"```toml\n{(DOCS / 'examples/stores/dbm.toml').read_text('utf-8')}```" in readme

    if obstacle := private_network.describe_obstacle():
        pytest.skip(obstacle)
    shutil.copytree(DOCS / "examples", tmp_path / "docs/examples")
    follow(sized(readme[readme.index(README_EXAMPLE) :], readme), tmp_path, installation.variables(tmp_path))
    record = json.loads((tmp_path / "runs/latest/verdict.json").read_text())
    assert "search-ended-early" in [hint["code"] for hint in record["coded_hints"]]


@pytest.mark.long
def test_harness_finds_the_bug_in_the_tutorial_on_protocols(installation, tmp_path):
    page = PROTOCOL_TUTORIAL.read_text("utf-8")
    write_files(tmp_path, USER_MODULES)
    variables = installation.variables(tmp_path)
    if obstacle := private_network.describe_obstacle():
        follow(page[: page.index(HARNESS_SECTION)], tmp_path, variables)
        pytest.skip(obstacle)
    short = page[: page.index(CORRECTION)].replace("--duration 15", "--duration 8")
    follow(sized(short.replace("--system store.toml", "--system store.toml --rate 8"), page), tmp_path, variables)


@pytest.fixture
def as_target(installation, tmp_path):
    """The variables of an installation without the .pth file, next to modules of a user."""
    write_files(tmp_path, USER_MODULES)
    return installation.variables_as_target(tmp_path, tmp_path)


def result_of(line, cwd, variables, exit_code=0):
    command = ["python", "-m", "telegraft.impl", *line.split(), "--json"]
    done = subprocess.run(command, cwd=cwd, env=variables, stdout=subprocess.PIPE, check=False)
    assert done.returncode == exit_code, done.stdout
    return json.loads(done.stdout)


@pytest.mark.long
def test_faults_tutorial_runs_a_valid_demo(as_target, tmp_path):
    options = sized("--trace --no-report", "--trace")  # a later command of the page writes the report
    follow(DEMO_PART.replace("$ telegraft demo", f"$ telegraft demo {options}"), tmp_path, as_target)
    record = json.loads((tmp_path / "runs/latest/verdict.json").read_text())
    assert (record["verdict"], record["seed"]) == ("valid", 1)
    assert_demo_is_recorded(record, tmp_path)

    checked = result_of("check runs/latest/history.jsonl --model chat", tmp_path, as_target)
    assert (checked["verdict"], checked["coverage"]) == ("valid", record["coverage"])
    assert result_of("model trace runs/latest", tmp_path, as_target)["committed"] > 50


@pytest.mark.long
def test_faults_tutorial_catches_a_bug_that_can_be_replayed(as_target, tmp_path):
    follow(BUG_PART.replace("harness run", "harness run --junit junit.xml"), tmp_path, as_target)
    assert "--bug stuck-mute" in ElementTree.parse(tmp_path / "junit.xml").find(".//failure").text

    replayed = result_of("harness replay runs/latest --no-report", tmp_path, as_target, exit_code=1)
    assert (replayed["verdict"], replayed["seed"]) == ("invalid", 1)


@pytest.mark.long
def test_faults_tutorial_shrinks_a_simulated_failure(as_target, tmp_path):
    follow(SHRINKING_PART, tmp_path, as_target)


def assert_demo_is_recorded(record, cwd):
    assert record["history_verdict"] == "valid"
    assert record["crashes"] == record["problems"] == []
    assert sum(record["faults"].values()) >= 2
    assert sum(counts["ok"] for counts in record["operations"].values()) > 20
    assert {"leader_changes", "check_s"} <= record.keys()
    assert all(record["coverage"][name]["checked"] for name in ("Send", "ListBans", "CloseAccount", "UseSession"))

    run_dir = cwd / record["run_dir"]
    assert (cwd / "runs/latest").resolve() == run_dir.resolve()
    for name in ("history.jsonl", "schedule.json", "params.json", "replay.txt"):
        assert (run_dir / name).stat().st_size > 0, name
    assert {path.name for path in (run_dir / "nodes").glob("*.log")} == {"1.log", "2.log", "3.log"}
    assert "ListBans" in (run_dir / "report.html").read_text()


@pytest.mark.long
@pytest.mark.skipif(shutil.which("curl") is None, reason="the HTTP guide needs curl (Debian: apt install curl)")
def test_requests_of_the_http_guide_get_the_shown_responses(installation, tmp_path):
    # The later pages continue the session of the first.
    names = ("http_api", "timeline", "subscriptions", "http_protocol", "files", "accounts")
    guide = "\n".join((DOCS / f"chat/{name}.md").read_text("utf-8") for name in names)
    follow(on_free_ports(guide), tmp_path, installation.variables() | {"TMPDIR": str(tmp_path)})


@pytest.mark.long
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
$ echo "4,757 distinct states, 262 in the queue, depth 23"; echo valid
valid
$ (exit 3)
$ echo $?
3
```
"""


@pytest.mark.long
def test_session_keeps_its_state_between_commands_and_stops_its_jobs(tmp_path):
    follow(SAMPLE, tmp_path)
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)
