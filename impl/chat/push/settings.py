"""Loads what the push options name. A node imports the ``push`` extra only if they are set."""

from typing import Final, NamedTuple

from telegraft.impl.runtime.config import ConfigError, NodeConfig, decode_text
from telegraft.impl.runtime.extras import missing_for_push
lazy from telegraft.impl.chat.push.keys import ServerKey

MAX_KEY_FILE_BYTES: Final = 64 * 1024


type _ServerKey = ServerKey  # a field would load the lazy name itself


class PushSettings(NamedTuple):
    key: _ServerKey
    hosts: tuple[str, ...]


def load_push_settings(config: NodeConfig) -> PushSettings | None:
    """Return a node's settings, or None if push is off. Raises ``ConfigError``."""
    path = config.push_key_file
    if path is None:
        return None
    if missing := missing_for_push():
        raise ConfigError(f"push_key_file: {missing}")
    remedy = "copy the key of the other nodes, or create the cluster's key with `telegraft push-key`"
    try:
        with path.open("rb") as file:
            key = ServerKey(decode_text(file.read(MAX_KEY_FILE_BYTES)).encode(), config.push_contact)
    except OSError as error:
        raise ConfigError(f"push_key_file: {path} cannot be read ({error.strerror}): {remedy}") from error
    except ValueError as error:
        raise ConfigError(f"push_key_file: {path} is not an unencrypted P-256 key in PEM format: {remedy}") from error
    return PushSettings(key, config.push_hosts)
