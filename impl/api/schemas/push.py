"""Models of the bodies for Web Push."""

from pydantic import Field

from telegraft.impl.api.schemas.fields import Body
from telegraft.impl.runtime.push_hosts import MAX_ENDPOINT_CHARACTERS


class PushKeys(Body):
    p256dh: str = Field(min_length=1, max_length=88, description="The browser's public key, in base64url.")
    auth: str = Field(min_length=1, max_length=24, description="The browser's secret, in base64url.")


class NewPushSubscription(Body):
    """The result of `PushSubscription.toJSON()` in a browser."""

    endpoint: str = Field(
        min_length=1, max_length=MAX_ENDPOINT_CHARACTERS, description="A URL on one of the node's `push_hosts`."
    )
    keys: PushKeys
    expirationTime: float | None = Field(None, description="Ignored.")


class PushSettings(Body):
    server_key: str | None = Field(description="The `applicationServerKey`, in base64url; null while push is off.")
