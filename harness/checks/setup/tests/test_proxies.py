"""Traffic outside the proxies is a doubt, unless its port is declared as uncut."""

import pytest

from telegraft.harness.checks.setup.proxies import Proxies
from telegraft.harness.checks.tests.support import VALID, check_of, cluster_of, outcome, record, service
from telegraft.harness.systems.clusters.bypass_detection import Bypass


@pytest.mark.parametrize(("uncut", "expected"), [((), "unknown proxies-bypassed"), (("gossip",), "valid")])
def test_only_an_uncut_port_may_be_bypassed(uncut, expected):
    check = check_of(Proxies, cluster_of(bypasses=[Bypass(2, 1, "gossip")]))
    check.system.uncut = uncut
    assert outcome(check, VALID) == expected


def test_toml_user_is_not_sent_to_an_adapter(tmp_path):
    check = check_of(Proxies, cluster_of(has_client_traffic=False), service(tmp_path))
    record(check, tmp_path, [("read", "a", None, 1)])
    [doubt] = check.judge(VALID)
    assert not any(word in str(doubt.detail) for word in ("adapter", "`connect`"))


@pytest.mark.parametrize(("tiers", "expected"), [({}, "unknown proxies-bypassed"), ({"db": 1}, "valid")])
def test_nodes_in_front_of_tiers_need_no_peer_traffic(tiers, expected):
    check = check_of(Proxies, cluster_of(bypasses=[], has_blocked_peer_traffic=False), tiers=tiers)
    check.run.recorder.ledger.start("partition", "a fault")
    assert outcome(check, VALID) == expected
