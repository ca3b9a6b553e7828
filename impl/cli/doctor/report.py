"""``telegraft doctor``: reports on a data directory, or sets a corrupt one aside."""

from __future__ import annotations

from pathlib import Path

import msgspec

from impl.chat.store.database import StateUnusable, check_sqlite_version
from impl.cli.doctor.inspection import CertificateReport, Compare, Report, Verdict, examine
from impl.raft.messages import Configuration
from impl.runtime.checksum import SLOW_CHECKSUM_ADVICE, slow_checksum_warning
from impl.runtime.config import ConfigError, NodeConfig, is_reachable, load_config
from impl.runtime.output import ERROR, EXIT_FAILED, EXIT_USAGE, print_confirmation, print_result
from impl.storage.disk import RealDisk
from impl.storage.errors import DiskFull, StorageError
from impl.storage.quarantine import SetAside, set_aside
from impl.transport.tls.expiry import HOW_TO_RENEW, WARNING_DAYS, Expiry

EXIT_STATUS: dict[Verdict, int] = {
    "healthy": 0,
    "torn tail": 0,
    "damaged": EXIT_FAILED,
    "not formatted": EXIT_USAGE,
    "in use": EXIT_USAGE,
    "unreadable": EXIT_USAGE,
}


def certificates_of(config: NodeConfig) -> list[CertificateReport]:
    """Report on the certificates that the node presents to peers and clients."""
    files = {file for file in (config.peer_certificate, config.http_certificate) if file is not None}
    return [CertificateReport(str(file), Expiry(file).days()) for file in sorted(files)]


def describe_members(configuration: Configuration) -> str:
    """Describe the members of a configuration."""
    if not configuration.members:
        return "no members yet"
    words = f"voters {', '.join(map(str, configuration.voters))}"
    if configuration.outgoing:
        words += f" jointly with the outgoing {', '.join(map(str, configuration.outgoing))}"
    if configuration.learners:
        words += f"; learners {', '.join(map(str, configuration.learners))}"
    return words


def format_report(report: Report) -> list[str]:
    """Format the report as text lines."""
    lines = [f"{report.directory}: {report.verdict}"]
    if report.identity is not None:
        directory = report.directory_id or "without an id"
        lines.append(f"  {report.identity}; identity file of format {report.format}; directory {directory}")
        vote = f"voted for node {report.voted_for}" if report.voted_for else "no vote"
        lines.append(f"  hard state: term {report.term}, {vote}")
        if report.base is None:
            lines.append("  base: none")
        else:
            base = report.base
            lines.append(
                f"  base: entry {base.index}, term {base.term}; {describe_members(base.configuration)} (since entry "
                f"{base.configuration_index})"
            )
        lines.append(f"  log: up to entry {report.last_index}, {len(report.segments)} segments")
    for segment in report.segments:
        held = (
            f"entries {segment.first_index}-{segment.last_index}, terms {segment.first_term}-{segment.last_term}"
            if segment.last_index
            else "no entries"
        )
        lines.append(
            f"    {segment.name}: {held}, {segment.frames} frames, {segment.used_bytes:,} bytes used, "
            f"{segment.free_bytes:,} free"
        )
    for snapshot in report.snapshots:
        state = snapshot.problem or "verified"
        lines.append(
            f"  snapshot {snapshot.name}: entry {snapshot.index}, term {snapshot.term}, {snapshot.size_bytes:,} bytes, "
            f"{state}"
        )
    if report.pins:
        lines.append(f"  pins: records the directories of {report.pins} peers")
    if report.applied_index is not None:
        lines.append(f"  chat.db: applied up to entry {report.applied_index} at least")
    if report.state_differences == []:
        lines.append("  chat.db: every row matches the snapshot and the log")
    if report.needs_sessions is not None:
        lines.append(f"  access: {access(report)}")
    if report.state_problem:
        lines.append(
            f"  chat.db: cannot be read ({report.state_problem}); the next start sets it aside and rebuilds it from "
            "snapshot and log"
        )
    for certificate in report.certificates:
        if certificate.days is None:
            lines.append(f"  certificate {certificate.file}: cannot be read")
            continue
        renew = f"; {HOW_TO_RENEW}" if certificate.days < max(WARNING_DAYS) else ""
        lines.append(f"  certificate {certificate.file}: {certificate.days} days until it expires{renew}")
    if report.advice:
        lines.append(report.advice)
    return lines


def access(report: Report) -> str:
    """Describe the authentication mode."""
    if report.needs_sessions:
        return "login is required"
    if report.has_accounts and report.is_reachable:
        from impl.chat.node.auth_bootstrap import EXPOSED_PROBLEM, EXPOSED_REMEDY  # slow import, rarely needed

        return f"{EXPOSED_PROBLEM}; {EXPOSED_REMEDY}"
    where = " on loopback connections" if report.has_accounts else ""
    return f"login is not required: user ids are trusted{where} (telegraft auth require changes that)"


def next_steps(made: SetAside) -> list[str]:
    """Return the operator's next steps after ``--set-aside``."""
    node_id = made.before.node_id
    return [
        f"Everything is kept in {made.folder}; the directory is formatted as {made.after}.",
        "It does not vote until it is a member again. On any working node of the cluster:",
        f"  1. telegraft member remove {node_id} --cluster URL",
        "  2. start this node: telegraft node --config FILE",
        "  3. telegraft member add URL_OF_THIS_NODE --cluster URL",
        "It then copies the state from its peers. Keep the folder until it has caught up (telegraft member list).",
    ]


def main(
    directory: Path,
    *,
    as_json: bool = False,
    aside: bool = False,
    config: Path | None = None,
    compare_state: bool = False,
) -> int:
    """Run ``telegraft doctor`` and return the exit status: 0 if healthy, 1 if damaged, 2 if it cannot be inspected."""
    try:
        check_sqlite_version()
    except StateUnusable as error:
        ERROR.write_line(f"telegraft: {error}")
        return EXIT_USAGE
    if problem := slow_checksum_warning():
        ERROR.write_line(f"telegraft: {problem}, and so is this inspection: {SLOW_CHECKSUM_ADVICE}.")
    if aside:
        found = examine(directory)
        if found.verdict in ("healthy", "torn tail", "in use"):
            ERROR.write_line(f"telegraft: {directory} is {found.verdict}: nothing was set aside.")
            return EXIT_USAGE
        try:
            steps = next_steps(set_aside(RealDisk(), directory))
        except DiskFull as error:
            ERROR.write_line(
                f"telegraft: there is no space in {directory} for a new log ({error.needed_bytes:,} bytes). The old "
                "files are kept. Free some space on this file system, and repeat the command to finish."
            )
            return EXIT_USAGE
        except StorageError as error:
            ERROR.write_line(f"telegraft: {error}")
            return EXIT_USAGE
        print_confirmation("\n".join(steps))
        return 0
    try:
        loaded = load_config(config) if config is not None else None
        report = examine(directory, _comparison(loaded) if compare_state else None)
    except ConfigError as error:
        ERROR.write_line(f"telegraft: {error}")
        return EXIT_USAGE
    if loaded is not None:
        report.certificates = certificates_of(loaded)
        report.is_reachable = is_reachable(loaded)
    words = msgspec.json.encode(report).decode() if as_json else "\n".join(format_report(report))
    return print_result(words, EXIT_STATUS[report.verdict])


def _comparison(config: NodeConfig | None) -> Compare:
    from impl.cli.doctor.state_comparison import differences  # slow import, rarely needed

    program = config.state_machine if config is not None else None
    return lambda disk, directory, identity: differences(disk, directory, identity, program)
