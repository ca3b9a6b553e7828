"""HTTPS for the server, with an explanatory error for clients that use plain HTTP.

The handshake is part of a connection's first read, so connection limits and idle timeouts cover it.
"""

import ssl

import trio

from telegraft.impl.http import problems
from telegraft.impl.http.problems import Problem
from telegraft.impl.http.responses import final_response
from telegraft.impl.http.stream import ClientStream
from telegraft.impl.transport.tls.certificates import CertificateFiles, Certificates, for_clients
from telegraft.impl.transport.tls.error_log import ErrorLog
from telegraft.impl.transport.tls.errors import describe_ssl_error
from telegraft.impl.transport.tls.session import Session


class Https:
    """TLS for all connections of one server. With ``allow_plain`` clients may also use plain HTTP."""

    def __init__(self, files: CertificateFiles, *, allow_plain: bool) -> None:
        """Load the certificate. Raises ``CertificateUnusable``."""
        self.certificates = Certificates(files, for_clients)
        self.allow_plain = allow_plain
        self._error_log = ErrorLog("TLS with a client failed")

    def stream(self, inner: trio.abc.Stream, *, send_timeout_s: float) -> ClientStream:
        """Return a ``ClientStream`` that runs TLS over a newly accepted connection."""
        tls = Session(self.certificates.current, self._report)
        refusal = None if self.allow_plain else _refuse_plaintext
        return ClientStream(inner, tls, send_timeout_s=send_timeout_s, refuse_plaintext=refusal)

    def _report(self, reason: ssl.SSLError) -> None:
        self._error_log.warn("clients", describe_ssl_error(reason))


def _refuse_plaintext(request: bytes) -> bytes:
    detail = "This port requires HTTPS, but the request used plain HTTP: use https:// in the URL."
    return final_response(Problem(problems.MALFORMED_REQUEST, detail), request)
