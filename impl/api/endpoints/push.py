"""Endpoints for Web Push subscriptions. A subscription's URL and keys are secret, so no response repeats them."""

from telegraft.impl.api import schemas
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.parameters import Caller
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.http import problems
from telegraft.impl.http.problems import Problem
from telegraft.impl.runtime.push_hosts import destination_of


class PushEndpoints(EndpointGroup):
    @Operation("GET", "/v1/push")
    async def push_settings(self, actor: Caller) -> schemas.PushSettings:
        """Get the key with which a browser subscribes to Web Push."""
        await self._authorize(actor)
        push = self._context.push
        return schemas.PushSettings(server_key=None if push is None else push.key.public)

    @Operation("PUT", "/v1/push/subscription", problems=(problems.PUSH_OFF,))
    async def subscribe_push(self, actor: Caller, body: schemas.NewPushSubscription) -> schemas.Done:
        """Push the caller's notifications to a browser, for as long as this login session lasts."""
        await self._authorize(actor)
        push = self._context.push
        if push is None:
            raise Problem(problems.PUSH_OFF, "The operator can enable it: see `telegraft manual operations/push`.")

        keys = body.keys
        if destination_of(body.endpoint, push.hosts) is None:
            raise problems.invalid([("endpoint", "not a URL of a push service that the option push_hosts allows")])
        if not push.key.can_encrypt_for(keys.p256dh, keys.auth):
            raise problems.invalid([("keys", "p256dh must be an uncompressed P-256 point, and auth 16 bytes")])
        return await self._done(commands.SubscribePush(actor, body.endpoint, keys.p256dh, keys.auth, push.key.public))

    @Operation("DELETE", "/v1/push/subscription")
    async def unsubscribe_push(self, actor: Caller) -> schemas.Done:
        """End the push subscription of this login session, if it has one."""
        return await self._done(commands.UnsubscribePush(actor))

    async def _authorize(self, actor: int) -> None:
        """Have the state machine check the caller, before a response reveals anything about the node's options."""
        await self._run(commands.LookUpUsers(actor, ()))
