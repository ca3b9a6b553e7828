"""Groups the actions of this package into workloads."""

from functools import partial

from telegraft.harness.simulation.chat.workloads.api import presence, pressure, routes, streams
from telegraft.harness.simulation.chat.workloads.api.caller import Action, event_of, run_actions
from telegraft.harness.simulation.chat.workloads.workload import WorkloadKinds

ACTIONS: dict[str, tuple[Action, ...]] = {
    "api-routes": (
        routes.read_lists,
        routes.read_long_chat,
        routes.send_messages,
        routes.change_chat,
        routes.send_untidy_texts,
        routes.open_streams,
        routes.call_without_login,
    ),
    "api-logins": (routes.use_tokens, routes.manage_accounts, pressure.return_after_hours),
    "api-quotas": (
        pressure.read_too_much,
        pressure.write_too_much,
        pressure.log_in_at_once,
        pressure.open_too_many_streams,
        pressure.fail_at_each_step,
        pressure.alert_through_webhook,
        pressure.overtake_subscribers,
        pressure.interrupt_exports,
        pressure.send_unfinished_bodies,
        streams.outlive_token,
    ),
}
"""A step of these workloads is one action, so each needs as many steps as it has actions. More repeat them."""

API_WORKLOADS: WorkloadKinds = {
    **{name: partial(run_actions, name, actions) for name, actions in ACTIONS.items()},
    "streams": streams.run_streams,
    "presence": presence.run_presence,
}

COVERAGE = (*(event_of(action) for actions in ACTIONS.values() for action in actions), presence.CHECKED)
