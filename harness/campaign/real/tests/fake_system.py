"""A runner that starts no processes: a rule decides each run's verdict, and time is virtual."""

import json
import random

from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.campaign.real.campaign import Campaign, CampaignRun
from telegraft.harness.campaign.real.pace import OVERHEAD_S, Pace
from telegraft.harness.campaign.real.processes import RunOutcome
from telegraft.harness.campaign.real.shrink import faults_of
from telegraft.harness.saved_runs.run_folder import new_folder
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.systems.params import SystemParams

STRETCH = 3
"""How many times later than planned the faults start and end."""


def params_of(seed):
    drawn = {"size": str(seed)}
    return SystemParams(seed=seed, name="run", adapter="fake", model="set", operations=("add",), drawn_options=drawn)


class FakeSystem:
    """``rule(plan, rng)`` returns "valid", "unknown", "crash", or a violation and the index of the fault before it."""

    wait_s = 0  # the extra time of an invalid run

    def __init__(self, rule, luck=0, keys=lambda seed: {}):
        self.keys_of = keys  # returns further keys of a result
        self.rule, self.rng = rule, random.Random(luck)
        self.now_s, self.plans = 0.0, []
        self.activities = []  # of the progress line
        self.notices = []

    def _show(self, summary, activity):
        self.activities.append(activity)

    def run(self, plans):
        for plan in plans:
            self.plans.append(plan)
            result = self.rule(plan, self.rng)
            elapsed_s = plan.params.duration_s + OVERHEAD_S + (0 if isinstance(result, str) else self.wait_s)
            self.now_s += elapsed_s
            yield plan, NoResult("its process died") if result == "crash" else self._record(plan, result, elapsed_s)

    def _record(self, plan, result, elapsed_s):
        violation, after = ("", None) if isinstance(result, str) else result
        events = [{"process": "cluster", "f": "leader", "value": {"node": 1}}]
        keys = self.keys_of(plan.params.seed)
        has_faults = not saved_result({"verdict": "unknown"} | keys).has_failed_control
        for fault in faults_of(plan) if has_faults else ():
            value = {"phase": "start", "nodes": fault.order[: fault.count], "description": f"{fault.family} <b>"}
            start = {"process": "nemesis", "f": fault.family, "value": value, "time": STRETCH * fault.start_ms * 10**6}
            events += [start, start | {"value": value | {"phase": "end"}, "time": STRETCH * fault.end_ms * 10**6}]
            if fault.index == after:
                events += [{"process": 0, "f": "add", "value": None, "index": index} for index in (7, 8)]
        folder = new_folder(plan.out, f"{plan.params.name}", len(self.plans))
        folder.history.write_text("".join(json.dumps(event) + "\n" for event in events))
        record = {
            "verdict": "invalid" if violation else result,
            "reason": "the reason",
            "class": violation,
            "violations": {violation: 1} if violation else {},
            "core": [7],
            "faults_not_tried": ["power-loss"],
            "operations": {"add": {"ok": 5, "fail": 0, "unknown": 0}},
            "faults": {"kill": len(faults_of(plan))},
        }
        return RunOutcome(folder.path, saved_result(record | keys), elapsed_s)

    def campaign(self, out, seeds, **options):
        """Run a campaign, and return its summary."""
        campaign = Campaign(params_of, lambda seeds: f"run {seeds[0]}..{seeds[-1]}", seeds, **options)
        folder = new_folder(out, "campaign", seeds[0])
        running = CampaignRun(
            campaign, self.run, Pace(1), folder, self._show, self.notices.append, self.notices, clock=lambda: self.now_s
        )
        summary = running.run()
        running.remove_other_runs()
        self.notes = running.notes()
        folder.write_json(folder.verdict, summary)
        return summary
