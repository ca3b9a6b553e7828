"""Correct and misspelled uses of the public API and of ``Html``. Only mypy reads this file, and it skips tests.

In strict mode, an ignore comment that is not needed is an error. So mypy fails if it no longer notices a mistake here.
"""

from pathlib import Path
from typing import assert_type

import linearizability
import telegraft
from linearizability import formats, models
from linearizability.shared_output.html_document import document, section
from linearizability.shared_output.markup import EMPTY, html
from telegraft import Client, ClientOptions, Consistency, Message, Role, Scope, SyncClient, embedded, simulation


def names() -> object:
    return (
        telegraft.Clinet,  # type: ignore[attr-defined]
        embedded.open_nod,  # type: ignore[attr-defined]
        simulation.Servise,  # type: ignore[attr-defined]
        linearizability.chek,  # type: ignore[attr-defined]
    )


def client_options(urls: list[str], options: ClientOptions) -> None:
    Client(urls, **options)
    Client(urls, timeout=3)  # type: ignore[call-arg]

    SyncClient(urls, **options)
    SyncClient(urls, timeout_s=3, user_id=None, readers=urls)
    SyncClient(urls, timeout=3)  # type: ignore[call-arg]
    SyncClient(urls, timeout_s="3")  # type: ignore[arg-type]


async def client_calls(client: Client, scope: Scope, role: Role, consistency: Consistency) -> None:
    await client.make_token("bot", scope=scope)
    await client.give_role(1, 2, role)
    await client.read(1, consistency=consistency)

    await client.make_token("bot", scope="wirte")  # type: ignore[arg-type]
    await client.give_role(1, 2, "moderater")  # type: ignore[arg-type]
    await client.read(1, consistency="stael")  # type: ignore[arg-type]


def blocking_calls(client: SyncClient) -> None:
    assert_type(client.make_token("bot", scope="write"), str)
    assert_type(next(client.iter_messages(1)), Message)
    assert_type(client.read(1).items[0].about, int)

    client.make_token("bot", scope="wirte")  # type: ignore[arg-type]
    client.iter_messages(1, pagesize=5)  # type: ignore[call-arg]


def embedded_options(machine: embedded.StateMachine) -> None:
    embedded.open_node(machine, node_id=1, peers={}, data_dir="data", tick_ms=5)
    embedded.open_node(machine, node_id=1, peers={}, data_dir="data", tick=5)  # type: ignore[call-arg]


def campaign_flags() -> None:
    telegraft.assert_valid_under_faults("etcd", duration=5, faults=["kill"], targets=["leader"], fault_duration=(1, 2))
    telegraft.assert_valid_under_faults("etcd", minutes=None, faults="kill,pause", junit=Path("junit.xml"))
    telegraft.assert_valid_under_faults("etcd", duraton=5)  # type: ignore[call-arg]
    telegraft.assert_valid_under_faults("etcd", targets=["laeder"])  # type: ignore[list-item]

    simulation.assert_valid_in_simulation("service.py", minutes=0.5, jobs=2)
    simulation.assert_valid_in_simulation("service.py", minuts=2)  # type: ignore[call-arg]


def checker_options() -> None:
    model = models.find("list-append", level="strong-session-serializable")
    models.find("counter", replies="new-value")
    history = formats.read("history.edn", "edn")
    linearizability.check(model, history.operations, engine="wing-gong-lowe")

    models.find("list-append", level="serialisable")  # type: ignore[arg-type]
    models.find("counter", replies="new_value")  # type: ignore[arg-type]
    formats.read("history.edn", "end")  # type: ignore[arg-type]
    linearizability.check(model, history.operations, engine="wing-gong")  # type: ignore[arg-type]


def markup(text: str) -> None:
    html(t"<p>{text}</p>", [EMPTY])

    html(f"<p>{text}</p>")  # type: ignore[arg-type]
    html([text])  # type: ignore[list-item]
    section("id", "heading", text)  # type: ignore[arg-type]
    document("title", "brand", text)  # type: ignore[arg-type]
    html(EMPTY + text)  # type: ignore[operator]
