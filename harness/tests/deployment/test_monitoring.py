"""The scrape configuration, alerts and dashboard in ``deploy/``, against the metrics that nodes serve."""

import json
import os
import re
import shutil
import signal
import ssl
import subprocess
from contextlib import contextmanager
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
from prometheus_client.parser import text_string_to_metric_families

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.programs import DEPLOY, program
from telegraft.harness.tests.local_cluster import PATIENCE_S, Cluster
from telegraft.impl.api.metrics import metrics_of
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.node.alarms import Action, AlarmKind
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.transport.tcp import LinkStatistics, NetworkStatistics

PROMETHEUS = DEPLOY / "prometheus"
ALERTS = (PROMETHEUS / "alerts.yml").read_text()
DASHBOARD = json.loads((DEPLOY / "grafana" / "telegraft.json").read_text())
PANEL_TARGETS = [target for panel in DASHBOARD["panels"] for target in panel.get("targets", ())]
RULES = dict(re.findall(r"- alert: (\w+)\n(.*?)(?=\n\n|\Z)", ALERTS, re.DOTALL))

METRIC = re.compile(r"\b(?:telegraft|process)_\w+|\bup(?=\{)")
LABEL_LISTS = re.compile(r"\b(?:by|on) \(([\w, ]+)\)|(\w+)=~?\"|\$labels\.(\w+)|\{\{(\w+)\}\}")
THRESHOLD = re.compile(r"(==|<|>) [\d.]+( \* \d+)?")

OLD_NAME_FINDING = 'telegraft_server_certificate_days use base unit "seconds" instead of "days"\n'
"""promtool rejects this name whatever its type, and compatibility requires it on nodes with TLS."""


async def served_text(folder, certificate_days):
    network = NetworkStatistics({2: LinkStatistics(True, 1, 0, 0, 0, 0)}, {}, 0)
    async with chatting(folder) as chat:
        chat.leader.certificate_days = lambda: certificate_days
        chat.leader.raft.alarms.activate(
            AlarmKind("test", Action.FIX, "Check it", stops_service=False), "gives the metric a sample"
        )
        return metrics_of(chat.leader.statistics, lambda: network, chat.leader.status, HttpCounters)().decode()


async def test_every_metric_and_label_of_the_alerts_and_the_dashboard_is_served(tmp_path, virtual_clock):
    families = text_string_to_metric_families(await served_text(tmp_path, 90))
    served = {"up": {}} | {sample.name: sample.labels for family in families for sample in family.samples}
    panels = [f"{target['expr']} {target['legendFormat']}" for target in PANEL_TARGETS]
    for text in (*RULES.values(), *panels, DASHBOARD["templating"]["list"][1]["query"]):
        names = set(METRIC.findall(text))
        assert names, text
        if not os.path.exists("/proc"):
            names = {name for name in names if not name.startswith("process_")}
        assert names <= served.keys(), text
        labels = {label for found in LABEL_LISTS.findall(text) for label in "".join(found).split(", ")}
        assert labels <= {"job", "instance"}.union(*(served[name] for name in names)), text


def test_every_alert_is_documented_and_has_a_firing_and_a_quiet_case():
    cases, guide = (
        (PROMETHEUS / "alerts_test.yml").read_text(),
        (DEPLOY.parent / "docs/operations/monitoring.md").read_text(),
    )
    assert len(RULES) == ALERTS.count("- alert:")
    assert set(re.findall(r"- alertname: (\w+)", cases)) == RULES.keys()
    assert set(re.findall(r"\{alertname: (\w+), .* exp_alerts: \[\]", cases)) == RULES.keys()
    assert set(re.findall(r"`(Telegraft[A-Z]\w+)`", guide)) == RULES.keys()


def test_the_dashboard_names_no_particular_data_source():
    source, job = DASHBOARD["templating"]["list"]
    assert (source["name"], source["type"]) == ("datasource", "datasource")
    users = [job, *(panel for panel in DASHBOARD["panels"] if panel["type"] != "row")]
    assert {user["datasource"]["uid"] for user in users} == {"${datasource}"}


def promtool(*arguments, text=None):
    """Return the exit status and the output."""
    command = [program("promtool"), *arguments]
    done = subprocess.run(command, cwd=PROMETHEUS, input=text, capture_output=True, text=True, timeout=PATIENCE_S)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.external
@pytest.mark.parametrize(
    "arguments", ["check config prometheus.yml", "check rules --lint-fatal alerts.yml", "test rules alerts_test.yml"]
)
def test_promtool_accepts_the_files(arguments):
    status, output = promtool(*arguments.split())
    assert status == 0, output


def metrics_text(cluster, node):
    tls = ssl.create_default_context(cafile=cluster.ca) if cluster.scheme == "https" else None
    with urlopen(f"{cluster.url(node)}/metrics", timeout=PATIENCE_S, context=tls) as response:
        return response.read().decode()


@pytest.mark.external
@pytest.mark.parametrize("tls", [False, True])
def test_promtool_checks_the_metrics_of_the_leader_and_the_followers(tmp_path, tls):
    program("promtool")
    cluster = Cluster(tmp_path, tls=tls)
    with cluster.up(*["--tls"] * tls):
        cluster.persist(1, "POST", "/v1/users", {"username": "ann"})
        results = {promtool("check", "metrics", text=metrics_text(cluster, node)) for node in (1, 2, 3)}
    assert results == {(3, OLD_NAME_FINDING) if tls else (0, "")}


@contextmanager
def scraping(cluster, folder):
    """Run Prometheus with the shipped files, changing only the targets. Yield a function that calls its API."""
    shutil.copytree(PROMETHEUS, folder)
    shutil.copy(cluster.ca, folder)
    config = (folder / "prometheus.yml").read_text()
    for node in (1, 2, 3):
        config = config.replace(f"10.0.0.{node}:8101", cluster.url(node).removeprefix("https://"))
    (folder / "prometheus.yml").write_text(config)
    address = f"127.0.0.1:{free_ports(1)[0]}"

    def api(path, **parameters):
        with urlopen(f"http://{address}/api/v1/{path}?{urlencode(parameters)}", timeout=PATIENCE_S) as response:
            return json.load(response)["data"]

    command = [program("prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    with subprocess.Popen([*command, f"--web.listen-address={address}"], cwd=folder) as process:
        try:
            yield api
        finally:
            process.kill()


@pytest.mark.external
def test_prometheus_answers_every_query_and_alerts_on_killed_nodes(tmp_path):
    program("prometheus")
    cluster = Cluster(tmp_path, tls=True)
    with cluster.up("--tls", "--no-restart"), scraping(cluster, tmp_path / "prometheus") as api:
        user = cluster.persist(1, "POST", "/v1/users", {"username": "ann"})["user_id"]

        def values(query):
            query = query.replace("$job", "telegraft").replace("$__rate_interval", "1m")
            return [one["value"][1] for one in api("query", query=query)["result"] if one["value"][1] != "NaN"]

        def has_rates():
            cluster.call(1, "POST", "/v1/chats", {"name": "tea"}, user)
            return len(values("rate(telegraft_server_proposals_committed_total[1m]) > 0")) == 3

        def firing():
            alerts = [alert["labels"] for alert in api("alerts")["alerts"] if alert["state"] == "firing"]
            return {(labels["alertname"], labels.get("instance") or labels.get("peer")) for labels in alerts}

        cluster.wait(has_rates)
        assert [target["expr"] for target in PANEL_TARGETS if not values(target["expr"])] == []
        queries = {rule["name"]: rule["query"] for rule in api("rules")["groups"][0]["rules"]}
        assert queries.keys() == RULES.keys()
        assert values(queries.pop("TelegraftAlarm")) == []  # its metric has no samples on a healthy node
        for name, query in queries.items():
            # On a healthy cluster, an alert's query has data only without its thresholds and negations.
            for part in THRESHOLD.sub("> -Inf", query).removeprefix("absent").split(" unless "):
                assert values(part), name
        assert firing() == set()

        leader = cluster.leader()
        os.kill(cluster.pids()[leader], signal.SIGKILL)
        address = cluster.url(leader).removeprefix("https://")
        expected = {("TelegraftNodeDown", address), ("TelegraftMemberUnreachable", str(leader))}
        cluster.wait(lambda: firing() >= expected)
        assert firing() == expected

        os.kill(cluster.pids()[leader % 3 + 1], signal.SIGKILL)
        cluster.wait(lambda: ("TelegraftQuorumLost", None) in firing())
