"""Lets an API accept the workloads' push subscriptions, although its node has no key and therefore sends nothing."""

from typing import Any, Final, cast

from telegraft.impl.chat.push.settings import PushSettings

HOST: Final = "push.invalid"


class _StandInKey:
    """Has what the API uses of a ``ServerKey``, and does not need the ``push`` extra."""

    public = "stand-in"

    def can_encrypt_for(self, _p256dh: str, _auth: str) -> bool:
        return True


API_SETTINGS: Final = PushSettings(cast("Any", _StandInKey()), (HOST,))
