"""The commands, flags, options, metrics, links and paths that the manual names exist."""

import os
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import trio

from telegraft.harness.tests.command_lines import commands_in, flags_of, mistake_in, telegraft
from telegraft.impl.api.metrics import metrics_of
from telegraft.impl.cli.options import TOKEN_VARIABLE, URL_VARIABLE
from telegraft.impl.client.http.connections import CA_VARIABLE, CERTIFICATE_VARIABLE
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.node import alarms
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.runtime.config import PREFIX, NodeConfig
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.transport.plaintext import check_encryption, option_source
from telegraft.impl.transport.tcp import NetworkStatistics

ROOT = Path(__file__).resolve().parents[3]
PAGES = sorted((ROOT / "docs").rglob("*.md"))
DOCUMENTS = (*sorted(ROOT.glob("*.md")), ROOT / "linearizability/README.md", *PAGES)
TEXTS = {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in DOCUMENTS}

PACKAGES = ("spec", "impl", "model_checks", "linearizability", "harness", "dev")

OTHER_VARIABLES = {TOKEN_VARIABLE, URL_VARIABLE, CA_VARIABLE, CERTIFICATE_VARIABLE, "TELEGRAFT_CORPORA"}
"""The environment variables that do not set an option of a node."""

OTHER_PROGRAMS = re.compile(
    r"\b(python|pip|pytest|make|chrome|chromium|curl|jq|tsc|java|elle-cli|dask|docker|git|kubectl|systemctl|useradd)\b.*"
    r"|\b(minio server|etcdctl) .*"
    r'|command = """[^"]*'
)
"""The rest of such a line, or the command in a service's file, has the flags of that program."""


def find_all(pattern: str) -> list[tuple[str, Any]]:
    """Return every match in the manual, with the name of its page."""
    return [(name, match) for name, text in TEXTS.items() for match in re.findall(pattern, text)]


def all_flags(command: Any) -> set[str]:
    below = (all_flags(child) for child in getattr(command, "commands", {}).values())
    return flags_of(command).union(*below)


def test_commands_and_their_flags_exist() -> None:
    mistakes = [(name, mistake_in(line)) for name, text in TEXTS.items() for line in commands_in(text)]
    assert len(mistakes) > 60
    assert [(name, mistake) for name, mistake in mistakes if mistake] == []


@pytest.mark.parametrize(
    ("line", "mistake"),
    [
        ("telegraft member list --cluster URL", ""),
        ("telegraft member lst", "telegraft member has no command lst"),
        ("telegraft member list --clusters URL", "telegraft member list has no flag --clusters"),
        ("telegraft cluster up --no-restart  # and more", ""),
    ],
)
def test_a_mistake_in_a_command_is_found(line: str, mistake: str) -> None:
    assert mistake_in(line) == mistake


def test_flags_that_stand_alone_exist() -> None:
    known = all_flags(telegraft())
    manual = {name: text for name, text in TEXTS.items() if name != "CHANGELOG.md"}  # which names removed ones
    for name, text in manual.items():
        our_text = OTHER_PROGRAMS.sub("", text.replace("\\\n", " "))
        assert set(re.findall(r"(?<![\w-])--[a-z][a-z-]+", our_text)) - known == set(), name


def test_environment_variables_set_options() -> None:
    known = OTHER_VARIABLES | {f"{PREFIX}{option.upper()}" for option in NodeConfig.model_fields}
    assert [(name, variable) for name, variable in find_all(rf"{PREFIX}[A-Z_]+") if variable not in known] == []


def test_the_configuration_of_the_operating_guide_is_valid() -> None:
    text = TEXTS["docs/operations/operating.md"]
    (example,) = re.findall(r"```toml\n(.*?)```", text, re.DOTALL)
    check_encryption(NodeConfig(**tomllib.loads(example)), RealDisk(), option_source(None))
    assert NodeConfig(**tomllib.loads(example)).url == "https://10.0.0.1:8101"


def test_the_configuration_of_the_deployment_guide_is_valid() -> None:
    (example,) = re.findall(r"```toml\n(.*?)```", TEXTS["docs/operations/deployment.md"], re.DOTALL)
    assert NodeConfig(**tomllib.loads(example)).url == "https://10.0.0.1:8101"


def test_the_recovery_page_opens_with_the_action_of_each_alarm() -> None:
    opening, *sections = TEXTS["docs/operations/recovery.md"].split("\n## ")
    rows = re.findall(r"^\| ((?:`[a-z-]+`,? )+)\|.*\| \[(.*?)\]", opening, re.MULTILINE)
    listed = {name: action.lower() for names, action in rows for name in re.findall(r"[a-z-]+", names)}
    assert listed == {kind.name: kind.action for kind in vars(alarms).values() if isinstance(kind, alarms.AlarmKind)}
    assert [section.partition("\n")[0].lower() for section in sections[:4]] == list(alarms.Action)


async def test_metrics_exist(tmp_path: Path, virtual_clock: trio.abc.Clock) -> None:
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        node = await cluster.leader()
        network = NetworkStatistics({}, {}, 0)
        shown = metrics_of(node.statistics, lambda: network, node.status, HttpCounters().statistics)().decode()
    names = set(re.findall(r"^(?:# TYPE )?(telegraft_\w+)", shown, re.MULTILINE))
    not_a_volume = r"(?<!@)\btelegraft_(?!node\d)\w+"  # of Compose, nor a named location of nginx
    named = {metric for text in TEXTS.values() for metric in re.findall(not_a_volume, text)}
    assert len(named) > 10
    assert named - names == set()


def test_the_readme_puts_the_command_into_the_path_before_it_uses_it() -> None:
    before, _, after = TEXTS["README.md"].partition('export PATH="$PWD/.venv/bin:$PATH"\n')
    assert not list(commands_in(before))
    assert list(commands_in(after))


def test_targets_of_make_exist() -> None:
    makefile = (ROOT / "Makefile").read_text(encoding="utf-8")
    named = {target for text in TEXTS.values() for target in re.findall(r"(?:^|`)make ([a-z-]+)", text, re.MULTILINE)}
    assert named
    assert named - set(re.findall(r"^([a-z-]+):", makefile, re.MULTILINE)) == set()


@cache
def anchors_in(page: Path) -> set[str]:
    prose = re.sub(r"```.*?```", "", page.read_text(encoding="utf-8"), flags=re.DOTALL)
    headings = re.findall(r"^#+ (.*)", prose, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


def link_exists(target: Path, anchor: str) -> bool:
    return target.exists() and (not anchor or anchor in anchors_in(target))


def test_links_lead_to_files_and_headings_that_exist() -> None:
    broken = []
    for name, (path, anchor) in find_all(r"\]\(([\w./-]*)(?:#([\w-]+))?\)"):
        page = ROOT / name
        if not link_exists(page.parent / (path or page.name), anchor):
            broken.append(f"{name}: {path}#{anchor}")
    assert broken == []


def test_source_paths_exist() -> None:
    paths = find_all(rf"`((?:{'|'.join(PACKAGES)}|docs|deploy)/[\w./-]*)`")
    assert [(name, path) for name, path in paths if not (ROOT / path).exists()] == []


def mistakes_in_promise(row: str) -> Iterator[str]:
    """Yield what is wrong with the last two cells of a row, which name the promise's modules and its checks."""
    *_, modules, checks = (cell.strip() for cell in row.strip("|").split("|"))
    for reference in f"{modules}, {checks}".split(", "):
        path, _, name = reference.strip("`").partition("::")
        if not path:
            yield "a cell is empty"
        elif not (ROOT / path).exists():
            yield f"{path} does not exist"
        elif name and not re.search(
            rf"^(async def|def|class) {name}\b", (ROOT / path).read_text("utf-8"), re.MULTILINE
        ):
            yield f"{path} does not define {name}"


def test_every_promise_names_a_module_and_a_check_that_exist() -> None:
    lines = TEXTS["docs/reference/promises.md"].splitlines()
    rows = [line for line in lines if line.startswith("| ") and not line.endswith("| stated in | checked by |")]
    assert len(rows) > 40
    assert [(row, mistake) for row in rows for mistake in mistakes_in_promise(row)] == []


@pytest.mark.parametrize(
    ("check", "mistake"),
    [
        ("", "a cell is empty"),
        ("`spec`, `spec/gone.py`", "spec/gone.py does not exist"),
        ("`spec/chat/service.py::app`", "spec/chat/service.py does not define app"),
    ],
)
def test_a_wrong_reference_of_a_promise_is_found(check: str, mistake: str) -> None:
    assert list(mistakes_in_promise(f"| A promise. | `spec/chat/service.py::apply` | {check} |")) == [mistake]


def source_files() -> Iterator[Path]:
    """Yield the files whose comments and messages may refer to the manual."""
    yield from (ROOT / "Makefile", ROOT / "pyproject.toml", *ROOT.glob("*.py"))
    for top in (*PACKAGES, "deploy", "docs/examples", ".ci", ".github"):
        for folder, subfolders, files in os.walk(ROOT / top):
            subfolders[:] = [name for name in subfolders if not name.startswith((".", "__"))]
            yield from (Path(folder, name) for name in files)


def test_pages_named_in_source_files_exist() -> None:
    references = [
        (source, path, anchor)
        for source in source_files()
        for path, anchor in re.findall(r"(docs/[\w/]+\.(?:md|py))(?:#([\w-]+))?", source.read_text("latin-1"))
    ]
    assert len(references) > 20
    broken = [
        f"{source}: {path}#{anchor}" for source, path, anchor in references if not link_exists(ROOT / path, anchor)
    ]
    assert broken == []


def test_the_index_lists_every_page() -> None:
    listed = set(re.findall(r"\]\(([\w/]+\.md)[#)]", TEXTS["docs/README.md"]))
    assert listed == {page.relative_to(ROOT / "docs").as_posix() for page in PAGES} - {"README.md"}
