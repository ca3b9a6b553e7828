"""Groups the actions of this package into workloads."""

from __future__ import annotations

from functools import partial

from harness.simulation.workloads.api import (
    description,
    frames,
    logins,
    markdown,
    presence,
    pressure,
    routes,
    streams,
    variants,
    webhooks,
)
from harness.simulation.workloads.api.caller import Action, event_of, run_actions
from harness.simulation.workloads.workload import WorkloadKinds

ACTIONS: dict[str, tuple[Action, ...]] = {
    "routes": (
        routes.read_lists,
        routes.read_long_chat,
        routes.vary_frequent_requests,
        routes.change_chat,
        routes.send_untidy_texts,
        variants.call_from_browsers,
        frames.shake_hands,
        frames.send_frames,
        markdown.parse_markdown,
        webhooks.post_to_webhooks,
        description.read_description,
    ),
    "logins": (
        routes.use_tokens,
        routes.manage_accounts,
        logins.guess_at_account,
        logins.guess_in_session,
        logins.guess_from_address,
        logins.choose_passwords,
        logins.return_after_hours,
    ),
    "quotas": (
        pressure.read_too_much,
        pressure.write_too_much,
        pressure.log_in_at_once,
        pressure.open_too_many_streams,
        pressure.fail_at_each_step,
        pressure.overtake_subscribers,
        pressure.interrupt_exports,
        pressure.send_unfinished_bodies,
        streams.outlive_token,
    ),
}
"""A step of these workloads is one action, so each needs as many steps as it has actions."""

API_WORKLOADS: WorkloadKinds = {
    **{name: partial(run_actions, name, actions) for name, actions in ACTIONS.items()},
    "streams": streams.run_streams,
    "presence": presence.run_presence,
}

COVERAGE = (*(event_of(action) for actions in ACTIONS.values() for action in actions), presence.CHECKED)
