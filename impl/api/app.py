"""Builds the HTTP API (``telegraft.impl.api.dispatcher``).

The application depends only on the ``ChatService`` and ``ClusterService`` protocols. Several servers can share one
application, and tests can call it through ASGI without a server.
"""

from collections.abc import Callable, Collection

from telegraft.impl.api.auth.sessions import Authenticator
from telegraft.impl.api.common_headers import request_ids
from telegraft.impl.api.dispatcher import RequestDispatcher
from telegraft.impl.api.endpoints.base import Context
from telegraft.impl.api.preloader import Preloader
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.chat.service import ChatService
from telegraft.impl.http.limits import GENERATED_ID_BYTES
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import ClusterService
from telegraft.impl.runtime.config import DEFAULT_FILE_QUOTA_MIB, DEFAULT_MAX_FILE_MIB
from telegraft.impl.runtime.limits import DEFAULT_LIMITS


def create_app(
    service: ChatService,
    *,
    cluster: ClusterService | None = None,
    metrics: Callable[[], bytes] | None = None,
    request_timeout_s: float = DEFAULT_LIMITS.request_timeout_s,
    make_id: Callable[[], str] | None = None,
    allowed_origins: Collection[str] = (),
    authenticator: Authenticator | None = None,
    quotas: Quotas | None = None,
    proxies: Collection[str] = (),
    environment: Environment | None = None,
    max_file_mib: int = DEFAULT_MAX_FILE_MIB,
    file_quota_mib: int = DEFAULT_FILE_QUOTA_MIB,
    preloader: Preloader | None = None,
    load_metrics: Callable[[], object] = lambda: None,
) -> RequestDispatcher:
    """Create the application.

    Without ``cluster`` or ``metrics`` (Prometheus text), their paths return 404. ``request_timeout_s`` is the timeout
    per command. ``make_id`` generates missing request and transaction ids; the default is random.
    ``allowed_origins`` lists additional browser origins that may write. ``authenticator`` caches the tokens, and
    ``quotas`` has no rate limits by default. ``proxies`` lists the addresses and CIDR ranges whose ``X-Forwarded-For``
    header is trusted. ``environment`` provides entropy and the thread for password hashes.
    ``max_file_mib`` and ``file_quota_mib`` are the node's options.
    ``preloader`` runs ``load_metrics`` before the first call of ``metrics``, and loads the web UI.
    """
    environment = environment or Environment()
    subscriptions = getattr(service, "subscriptions", None)
    quotas = quotas or Quotas(0, environment.limits)
    context = Context(
        request_timeout_s,
        quotas,
        cluster,
        metrics,
        subscriptions,
        environment,
        cluster_time_ms=getattr(service, "cluster_time_ms", None),
        push=getattr(service, "push_settings", None),
        max_file_bytes=max_file_mib * 2**20,
        file_quota_bytes=file_quota_mib * 2**20,
        file_quotas=getattr(service, "file_quotas", None),
        preloader=preloader or Preloader(),
        load_metrics=load_metrics,
    )
    authenticator = authenticator or Authenticator(service, request_timeout_s=request_timeout_s)

    entropy = environment.entropy
    return RequestDispatcher(
        service,
        context,
        authenticator,
        make_txn_id=make_id or (lambda: entropy.randbytes(GENERATED_ID_BYTES).hex()),
        make_request_id=request_ids(entropy) if make_id is None else lambda: make_id().encode("ascii"),
        allowed_origins=allowed_origins,
        proxies=proxies,
    )
