"""Moves the harness out of the host's network, and creates a network namespace with one TUN device for each node.

Nothing here has a name in the host's namespaces, so all of it ends with the last process that uses it. Run as a script,
this module prints why it cannot work on this host, if there is a reason.
"""

import fcntl
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

from telegraft.harness.cluster.machines import namespaces
from telegraft.harness.cluster.machines.namespaces import Namespace

TUN = "/dev/net/tun"
INTERFACE = "eth0"

QUEUED_PACKETS = 10_000
"""What a device keeps while the harness is busy."""

# See netdevice(7) and linux/if_tun.h.
TUNSETIFF = 0x4004_54CA
SIOCSIFFLAGS = 0x8914
SIOCSIFADDR = 0x8916
SIOCSIFNETMASK = 0x891C
SIOCSIFMTU = 0x8922
SIOCSIFTXQLEN = 0x8943
IFF_UP = 0x1
IFF_TUN = 0x1
IFF_NO_PI = 0x1000

SETTINGS = Path("/proc/sys")

RESTRICTIONS = (
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
    ("kernel.unprivileged_userns_clone", "0", "1"),
    ("user.max_user_namespaces", "0", "10000"),
    ("user.max_net_namespaces", "0", "10000"),
    ("user.max_mnt_namespaces", "0", "10000"),
)
"""Settings of the kernel, each with the value that refuses namespaces and one that allows them."""

CONTAINER_OPTIONS = f"--security-opt seccomp=unconfined --security-opt apparmor=unconfined --device {TUN}"

PROXY_VARIABLES = ("http_proxy", "https_proxy", "all_proxy")

_has_left_host = False


def leave_host_network() -> None:
    """Move this process, which has one thread, into a network without any route, for good. Raises ``OSError``."""
    global _has_left_host
    if _has_left_host:
        return
    if len(os.listdir("/proc/self/task")) > 1:
        raise OSError("a thread is already running. If a library starts one, import it inside the adapter's methods")

    try:
        namespaces.unshare(Namespace.NETWORK | Namespace.MOUNT)  # in a user namespace, root would lose its rights
    except PermissionError:
        namespaces.become_only_user(os.geteuid(), os.getegid())
        namespaces.unshare(Namespace.NETWORK | Namespace.MOUNT)
    _set("lo", SIOCSIFFLAGS, IFF_UP)
    _has_left_host = True

    for name in [name for name in os.environ if name.lower() in PROXY_VARIABLES]:  # no proxy can be reached from here
        del os.environ[name]


def _require_private_network() -> None:
    if not _has_left_host:
        raise RuntimeError("leave_host_network must be called first, or this would change the host")


def publish_host_names(addresses: Mapping[str, str], file: Path) -> None:
    """Write the names to a new file, which becomes ``/etc/hosts`` for this process and its children."""
    _require_private_network()
    write_host_names(addresses, file)
    namespaces.bind(file, "/etc/hosts")


def write_host_names(addresses: Mapping[str, str], file: Path) -> None:
    known = {"localhost": "127.0.0.1", socket.gethostname(): "127.0.0.1", **addresses}
    file.write_text("".join(f"{address} {name}\n" for name, address in known.items()))
    file.chmod(0o644)


def use_own_host_names(file: Path) -> None:
    """Make a file ``/etc/hosts`` for a newly forked process, but not for its parent."""
    _require_private_network()
    namespaces.unshare(Namespace.MOUNT)
    namespaces.bind(file, "/etc/hosts")


@contextmanager
def new_network() -> Iterator[int]:
    """Run the block in a new network namespace. Yield a descriptor that keeps the namespace until it is closed."""
    _require_private_network()
    current = "/proc/thread-self/ns/net"
    with open(current, "rb") as previous:
        namespaces.unshare(Namespace.NETWORK)
        try:
            _set("lo", SIOCSIFFLAGS, IFF_UP)
            with suppress(OSError):  # read-only in some containers, where a node then cannot listen below port 1024
                (SETTINGS / "net/ipv4/ip_unprivileged_port_start").write_text("0")
            yield os.open(current, os.O_RDONLY)
        finally:
            os.setns(previous.fileno())


def create_interface(address: str, netmask: str, mtu: int) -> int:
    """Give the current network an interface, and return the device with its packets. Closing that removes it."""
    _require_private_network()
    device = os.open(TUN, os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, _request(INTERFACE, IFF_TUN | IFF_NO_PI))
    _set(INTERFACE, SIOCSIFADDR, address)
    _set(INTERFACE, SIOCSIFNETMASK, netmask)
    _set(INTERFACE, SIOCSIFMTU, mtu)
    _set(INTERFACE, SIOCSIFFLAGS, IFF_UP)
    with suppress(PermissionError):  # some kernels allow it only to the host's root
        _set(INTERFACE, SIOCSIFTXQLEN, QUEUED_PACKETS)
    return device


def _set(interface: str, command: int, value: int | str) -> None:
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, command, _request(interface, value))


def _request(interface: str, value: int | str) -> bytes:
    """Encode a ``struct ifreq`` with a number or an address."""
    if isinstance(value, int):
        return struct.pack("16si20x", interface.encode(), value)
    return struct.pack("16sHH4s16x", interface.encode(), socket.AF_INET, 0, socket.inet_aton(value))


@cache
def describe_obstacle() -> str:
    """Return why nodes cannot have networks of their own on this host and how to allow it, or ""."""
    if _has_left_host:
        return ""
    trial = subprocess.run([sys.executable, "-P", "-m", __name__], capture_output=True, text=True, check=False)
    return trial.stderr.strip() if trial.returncode else ""


def _remedy(error: OSError) -> str:
    in_container = f"Inside Docker, start the container with: {CONTAINER_OPTIONS}"
    if error.filename == TUN:
        return f"To provide the device, run: sudo modprobe tun && sudo chmod 666 {TUN}\n{in_container}"

    for name, refusing, allowing in RESTRICTIONS:
        with suppress(OSError):
            if SETTINGS.joinpath(*name.split(".")).read_text().strip() == refusing:
                return f"To allow them until the next boot, run: sudo sysctl -w {name}={allowing}"
    name, _, allowing = RESTRICTIONS[0]
    return f"On Ubuntu, run: sudo sysctl -w {name}={allowing}\n{in_container}"


if __name__ == "__main__":
    try:
        leave_host_network()
        create_interface("10.0.0.1", "255.0.0.0", 1500)
    except OSError as refusal:
        sys.exit(f"a network for each node needs user namespaces and {TUN} ({refusal}). {_remedy(refusal)}")
