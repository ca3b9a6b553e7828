"""Checks the options of ``telegraft harness run`` that concern Telegraft's own nodes. Raises ``BadParameter``."""

import typer

from telegraft.model_checks.mutants.demo_bug_names import IN_SESSIONS


def check_workload(model: str, *, system: str, has_plugin: bool, sessions: bool, secured: bool, bug: str) -> None:
    """Check that the options agree on what is tested: the chat, a plug-in or another system."""
    _check_model(model, system=system, has_plugin=has_plugin)

    if has_plugin and (sessions or bug in IN_SESSIONS):
        raise typer.BadParameter(
            "sessions require the chat workload and cannot be used with --state-machine",
            param_hint="--sessions" if sessions else "--bug",
        )
    if secured and (system or has_plugin):
        raise typer.BadParameter("--secured requires the chat workload", param_hint="--secured")

    if system and (has_plugin or sessions or bug):
        message = "--system cannot be combined with --state-machine, --sessions or --bug"
        raise typer.BadParameter(message, param_hint="--system")


def _check_model(model: str, *, system: str, has_plugin: bool) -> None:
    if has_plugin and model not in ("", "kv"):
        raise typer.BadParameter(f"invalid model {model!r}; --state-machine supports only kv", param_hint="--model")
    if model not in ("", "chat") and not has_plugin and not system:
        raise typer.BadParameter(
            f"model {model!r} requires --state-machine or --system; the default workload always uses the chat model",
            param_hint="--model",
        )
