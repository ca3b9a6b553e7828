"""``telegraft push-key``: creates a cluster's key for Web Push. Needs the ``push`` extra."""

from pathlib import Path

from telegraft.impl.chat.push.keys import new_key
from telegraft.impl.cli.certificates import write_pem
from telegraft.impl.runtime.output import print_error, print_result


def create_key(file: Path) -> None:
    """Write a new key that only its owner can read. Raises ``OSError``, also if the file exists."""
    write_pem(file, new_key(), replace=False)


def main(file: Path) -> int:
    """Run ``telegraft push-key`` and return the exit status."""
    try:
        create_key(file)
    except FileExistsError:
        return print_error(f"{file} exists, and subscriptions may depend on it: keep using it, or name another file")
    except OSError as error:
        return print_error(f"{file} cannot be created ({error.strerror}): name a file in a writable folder")
    return print_result(f"created {file}: copy it to every node, and set the options push_key_file and push_contact")
