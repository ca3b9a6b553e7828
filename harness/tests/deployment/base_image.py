"""Makes what a build of the image needs without a registry: a stand-in for its base, and the packages to install."""

import re
import sys
import tomllib

from telegraft.harness.tests.deployment.programs import DEPLOY, output_of, program

CACHE = DEPLOY.parent / ".venv" / "base-images"
WHEELS = "/wheels"
"""Where pip in the stand-in looks for packages."""

PATH = "/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"
PYTHON_PREFIX = "/usr/local"
"""Where the base image has its Python."""

STAND_INS = {"python:3.15-slim-bookworm": ("bookworm", "3.15")}
"""For each base image, the release of Debian that replaces it, and its version of Python."""

BOOTSTRAP = """
mount -t tmpfs -o mode=0755 tmpfs "$2"
"$1" --force-check-gpg --variant=minbase "$3" "$2"
tar --create --file "$4.new" --directory "$2" --one-file-system --anchored \
    --exclude './dev/*' --exclude './var/cache/apt/*' --exclude './var/lib/apt/lists/*' .
mv "$4.new" "$4"
"""


def base_name():
    (name,) = set(re.findall(r"^FROM (\S+)", (DEPLOY / "Dockerfile").read_text(), re.MULTILINE))
    assert name in STAND_INS, f"add {name} to STAND_INS in {__file__}"
    return name


def add_stand_in(buildah, folder):
    """Store Debian with conda-forge's Python under the name of the base image. ``folder`` is for temporary files."""
    release, python_version = STAND_INS[base_name()]
    archive = CACHE / f"{release}-minbase.tar"
    if not archive.exists():
        _bootstrap(release, archive, folder)

    python = folder / "python"
    _install_python(python_version, python)

    pip_config = folder / "pip.conf"
    pip_config.write_text(f"[global]\nno-index = true\nfind-links = {WHEELS}\n")

    container = buildah.call("from", "scratch")
    buildah.call("add", container, archive, "/")
    buildah.call("copy", container, python, PYTHON_PREFIX)
    buildah.call("copy", container, pip_config, "/etc/pip.conf")
    buildah.call("config", "--env", f"PATH={PATH}", container)
    buildah.call("commit", "--rm", "--format=docker", container, base_name())


def _bootstrap(release, archive, folder):
    debootstrap = program("debootstrap")
    archive.parent.mkdir(parents=True, exist_ok=True)
    # The private namespace takes all mounts with it, even if debootstrap is interrupted.
    output_of("unshare", "--mount", "sh", "-ec", BOOTSTRAP, "sh", debootstrap, folder, release, archive)


def _install_python(version, folder):
    """Debian's Python is too old. This one brings its own libraries, and works once it is copied to its prefix."""
    create = [program("micromamba"), "create", "--yes", "--override-channels", "--channel=conda-forge"]
    output_of(*create, f"--prefix={folder}", f"--relocate-prefix={PYTHON_PREFIX}", f"python={version}")


def download_wheels(folder):
    """Download the pinned packages that build and run Telegraft with the extra ``push``."""
    _, python_version = STAND_INS[base_name()]
    settings = tomllib.loads((DEPLOY.parent / "pyproject.toml").read_text())
    requirements = [
        *settings["build-system"]["requires"],
        *settings["project"]["dependencies"],
        *settings["project"]["optional-dependencies"]["push"],
    ]
    constraints = DEPLOY.parent / "constraints.txt"
    download = [sys.executable, "-P", "-m", "pip", "download", f"--constraint={constraints}", f"--dest={folder}"]

    # http-ece is pure Python, but publishes no wheel. To install it, pip in the image needs setuptools.
    output_of(*download, "--no-deps", "http-ece")
    with_wheels = [requirement for requirement in requirements if not requirement.startswith("http-ece")]
    output_of(
        *download, f"--python-version={python_version}", "--only-binary=:all:", *with_wheels, "setuptools", "wheel"
    )
