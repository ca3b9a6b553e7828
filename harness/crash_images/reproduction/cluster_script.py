"""Writes the shell script that starts all members of a cluster on a copy of a crash image, without the harness.

The members' files may name the addresses of the run, so the script builds that network again. On the host, it does so
in private namespaces, and calls itself in each: once for the ``cluster``, and once for each ``member``. The cluster's
PID namespace ends with the script, and with it every process that a member has started. Containers get a network
from Docker. A single node with a network of its own is started as a cluster of one.
"""

import os
import shlex
import shutil
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, NamedTuple

from telegraft.harness.cluster.network.links import CLIENTS
from telegraft.harness.cluster.network.packets import address_of
from telegraft.harness.cluster.node import HOST
from telegraft.harness.crash_images.reproduction.node_script import FIND_IMAGE, MOUNT_FUNCTIONS, SCRIPT, Launch

RELAY = "relay.py"
HOSTS = "hosts"

PREFIX_BITS = 24
GATEWAY = address_of(CLIENTS)
SUBNET = f"{GATEWAY.rpartition('.')[0]}.0/{PREFIX_BITS}"

COMMON_FUNCTIONS = r"""
fail() { echo "$1" >&2; exit 1; }

needs() {
  for tool; do command -v "$tool" >/dev/null || fail "This script needs $tool, which is not on the PATH."; done
}

# The members inherit the lock, and hold it until they exit.
copy_image() {
  exec 9>"$copies.lock"
  flock -n 9 || fail "This image is still running. Stop it first."
  echo "Replacing $copies with a copy of $image/data." >&2
  rm -rf "$copies"
  mkdir -p "$copy_of_data"
  cp -a "$image/data/." "$copy_of_data"
}

# Run the command after $1 in the background, and begin each line of its output with that node's number.
watch() {
  number=$1
  shift
  { status=0; "$@" 2>&1 || status=$?; echo "*** exited with status $status ***"; } |
    while IFS= read -r line; do printf 'node %s | %s\n' "$number" "$line"; done &
}
"""

NAMESPACE_FUNCTIONS = r"""
start() {
  # Root needs no user namespace, and in one it could not switch to a server's user.
  user=
  unshare --net --mount true 2>/dev/null || user=--map-root-user
  unshare $user --net --mount true ||
    fail "This script needs user namespaces. On Ubuntu: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0"
  # Some containers refuse a new /proc.
  proc=--mount-proc
  unshare $user --pid --fork $proc true 2>/dev/null || proc=

  copy_image
  unshare $user --net --mount --pid --fork --kill-child $proc sh "$script" cluster &
  cluster=$!
  trap 'kill -KILL $cluster 2>/dev/null || true; exec 9>&-; flock -w 10 "$copies.lock" rm -f "$copies.pid"' EXIT
  trap 'exit 130' INT TERM HUP
  echo $cluster >"$copies.pid"
  wait $cluster
}

client() {
  if [ ! -s "$copies.pid" ] || flock -n "$copies.lock" true; then fail "Start the image first: $again"; fi
  spaces=/proc/$(cat "$copies.pid")/ns
  user=
  [ "$spaces/user" -ef /proc/self/ns/user ] || user="--user=$spaces/user --preserve-credentials"
  [ $# -gt 0 ] || set -- "${SHELL:-sh}"
  exec nsenter $user --net="$spaces/net" --mount="$spaces/mnt" --pid="$spaces/pid_for_children" --wd="$PWD" "$@"
}

# The files may name a member's directory in the run, so show its copy $1 at that path $2 too.
show_as_in_run() {
  if [ -n "$in_run" ] || [ -d "$2" ] || grep -rqsF -- "$2" "$1" "$image"/node*-file-*; then show "$1" "$2"; fi
}
"""

MACHINE_FUNCTIONS = rf"""
# Connect this new network namespace to the cluster's bridge, with the address $1.
connect() {{
  ip link set lo up
  ip link add eth0 type veth peer name "$port" netns 1
  nsenter --net=/proc/self/fd/8 ip link set "$port" master members up
  ip address add "$1/{PREFIX_BITS}" dev eth0
  ip link set eth0 up
}}

become_host() {{
  hostname "$1"
  {{ echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start; }} 2>/dev/null || true
  case "$image" in /dev/shm/*) ;; *) mount -t tmpfs tmpfs /dev/shm ;; esac
}}
"""

STAGES = r"""
case "${1-}" in
  "") start ;;
  client) shift; client "$@" ;;
  cluster) [ $$ = 1 ] || fail "$usage"; cluster ;;
  member) [ "${IN_CLUSTER-}" = "$image" ] || fail "$usage"; "member_$2" ;;
  *) fail "$usage" ;;
esac
"""
"""Called by hand, the inner stages would change the host's network, so they refuse that."""


class Member(NamedTuple):
    """``address`` and ``port`` are those for clients. It has a ``host_name`` if it has a network of its own."""

    number: int
    launch: Launch
    address: str
    port: int
    host_name: str = ""


class Route(NamedTuple):
    """An address that a member advertises, and the one at which it listens."""

    protocol: Literal["tcp", "udp"]
    public: tuple[str, int]
    real: tuple[str, int]

    def __str__(self) -> str:
        return ",".join([self.protocol, *(f"{host}:{port}" for host, port in (self.public, self.real))])


@dataclass
class ClusterLaunch:
    """How a cluster is started. ``routes`` replace the proxies of the run."""

    members: Sequence[Member]
    routes: Sequence[Route] = ()

    @property
    def _container_image(self) -> Path | None:
        return self.members[0].launch.container_image

    @property
    def _has_own_networks(self) -> bool:
        return bool(self.members[0].host_name)

    @property
    def _is_single(self) -> bool:
        return len(self.members) == 1

    @property
    def _has_bridge(self) -> bool:
        """A single node shares its network with the clients instead, so that they reach it at localhost too."""
        return self._has_own_networks and not self._is_single

    @property
    def _subject(self) -> str:
        return "the node" if self._is_single else f"all {len(self.members)} members"

    def write(self, folder: Path) -> None:
        """Write the script beside the images ``data/1``, ``data/2`` and so on, or a single node's ``data``."""
        for member in self.members:
            member.launch.write_files(folder)
        if self.routes:
            shutil.copyfile(Path(__file__).with_name(RELAY), folder / RELAY)
        if self._has_own_networks and not self._container_image:
            names = "".join(f"{member.address} {member.host_name}\n" for member in self.members)
            (folder / HOSTS).write_text(f"{HOST} localhost\n{names}", encoding="utf-8")

        lines = [
            "#!/bin/sh",
            f"# Starts {self._subject} on a new copy of the crash image beside this file.",
            "set -e",
            *FIND_IMAGE,
            'copies="$image/copy-of-image" in_run=',
            "# In its run, this folder stays as it is, since it may yet be sent to someone.",
            f'if [ "$image" = {shlex.quote(str(folder))} ]; then copies="$image-copy" in_run=yes; fi',
            'copy_of_data="$copies/1"' if self._is_single else 'copy_of_data="$copies"',
            COMMON_FUNCTIONS,
            *(self._in_containers() if self._container_image else self._in_namespaces()),
        ]
        (folder / SCRIPT).write_bytes(os.fsencode("\n".join(lines).rstrip() + "\n"))

    def note(self) -> str:
        """Say what the script does, and what it needs."""
        text = f"{SCRIPT} starts {self._subject} on a copy of the image"
        if image := self._container_image:
            return (
                f"{text}, in a private Docker network, and prints the addresses for clients. "
                f"Load {image.name} into Docker first, and set IMAGE to its name."
            )
        return (
            f"{text}, in a private network, and says how to run a client there. "
            f"It needs Linux with user namespaces, but not root. It uses {', '.join(self._tools())}. "
            "The folder has neither the programs nor your own scripts, which must be at the same paths as in the run. "
            "Set the run's environment variables again."
        )

    def _tools(self) -> list[str]:
        tools = ["unshare", "nsenter", "flock", "ip"]
        if self._has_own_networks:
            tools.append("hostname")
        if self.routes:
            tools.append("python3")
        return tools

    def _greeting(self, for_clients: str) -> Iterator[str]:
        yield f'echo "Starting {self._subject}. Press Ctrl-C to stop. Clients connect to:" >&2'
        for member in self.members:
            name = f" ({member.host_name})" if member.host_name else ""
            line = f"  node {member.number}: {member.address}:{member.port}{name}"
            yield f"echo {shlex.quote(line)} >&2"
        yield f'echo "{for_clients}" >&2'

    def _in_namespaces(self) -> Iterator[str]:
        yield 'script="$image/${0##*/}"'
        yield r"""again="sh '$(printf %s "$script" | sed "s/'/'\\\\''/g")'" """.rstrip()
        yield 'usage="Usage: $again [client [COMMAND...]]"'
        yield 'PATH="$PATH:/usr/sbin:/sbin"'
        yield f"needs {' '.join(self._tools())}"
        yield "# No proxy can be reached from the private network."
        yield "unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY"
        yield NAMESPACE_FUNCTIONS
        if self._has_own_networks:
            yield MACHINE_FUNCTIONS.lstrip()
        yield from _function("cluster", self._cluster())
        for member in self.members:
            yield from _function(f"member_{member.number}", self._member(member))
        yield STAGES.lstrip()

    def _cluster(self) -> Iterator[str]:
        yield 'copy="$copies"'
        yield from MOUNT_FUNCTIONS.strip().splitlines()
        yield ""
        for member in self.members:
            yield f'mkdir -p "$copies/{member.number}"'
            yield f'show_as_in_run "$copies/{member.number}" {shlex.quote(str(member.launch.directory))}'

        yield "ip link set lo up"
        if self._has_own_networks:
            yield f'show "$image/{HOSTS}" /etc/hosts'
        if self._has_own_networks and self._is_single:
            yield f"ip address add {self.members[0].address}/{PREFIX_BITS} dev lo"
        if self._has_bridge:
            yield "ip link add members type bridge"
            yield f"ip address add {GATEWAY}/{PREFIX_BITS} dev members"
            yield "ip link set members up"
            yield "exec 8</proc/self/ns/net"
        if self.routes:
            yield " \\\n    ".join([f'python3 "$image/{RELAY}"', *map(str, self.routes)])

        yield from self._greeting("The network is private. To run a client in it: $again client COMMAND")
        yield 'export IN_CLUSTER="$image"'
        network = "--net " if self._has_bridge else ""
        machine = f"unshare {network}--uts --ipc --mount " if self._has_own_networks else ""
        yield from (f'watch {member.number} {machine}sh "$script" member {member.number}' for member in self.members)
        yield "wait"
        yield 'fail "No node is running any more."'

    def _member(self, member: Member) -> Iterator[str]:
        if self._has_bridge:
            yield f"port=member{member.number}"
            yield f"connect {member.address}"
        if member.host_name:
            yield f"become_host {shlex.quote(member.host_name)}"
        yield f'copy="$copies/{member.number}"'
        yield f'if [ -n "$in_run" ]; then copy={shlex.quote(str(member.launch.directory))}; fi'
        yield 'cd "$copy"'
        yield from member.launch.on_host()

    def _in_containers(self) -> Iterator[str]:
        hosts = [f"--add-host {shlex.quote(f'{member.host_name}:{member.address}')}" for member in self.members]
        names = [f'"$network-{member.number}"' for member in self.members]
        for member, name in zip(self.members, names, strict=True):
            options = [f"--name {name}", '--network "$network"', f"--ip {member.address}"]
            options += [f"--hostname {shlex.quote(member.host_name)}", *hosts]
            body = [f'copy="$copies/{member.number}"', *member.launch.in_container(" ".join(options))]
            yield from _function(f"member_{member.number}", body, in_subshell=True)

        yield "needs flock docker"
        yield '[ -n "${IMAGE-}" ] || fail "Set IMAGE to the name of the container image."'
        yield "copy_image"
        yield 'network="crash-image-$$"'
        yield f'docker network create --internal --subnet {SUBNET} --gateway {GATEWAY} "$network" >/dev/null'
        stop = f'docker rm --force {" ".join(names)} >/dev/null 2>&1 || true; docker network rm "$network" >/dev/null'
        yield f"trap '{stop}' EXIT"
        yield "trap 'exit 130' INT TERM HUP"
        yield from self._greeting("To run a client in that network: docker run --rm -it --network $network CLIENT")
        yield from (f"watch {member.number} member_{member.number}" for member in self.members)
        yield "wait"
        yield 'fail "No node is running any more."'


def _function(name: str, body: Iterable[str], *, in_subshell: bool = False) -> Iterator[str]:
    """Only the first line of each item is indented, since an item may quote a user's text of several lines."""
    opening, closing = "()" if in_subshell else "{}"
    yield f"{name}() {opening}"
    yield from (f"  {line}" if line else "" for line in body)
    yield f"{closing}\n"
