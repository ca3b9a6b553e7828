"""The image's health check: prints the local node's answer to /readyz, and exits with 0 if it is ready, else with 1."""

import http.client
import os
import ssl
import sys

TIMEOUT_S = 4
LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}


def connect() -> http.client.HTTPConnection:
    host, _, port = os.environ["TELEGRAFT_HTTP"].rpartition(":")
    host = LOOPBACK.get(host.strip("[]"), host.strip("[]"))
    if not os.environ.get("TELEGRAFT_HTTP_CERTIFICATE"):
        return http.client.HTTPConnection(host, int(port), timeout=TIMEOUT_S)
    # The certificate need not cover a local address, and the request holds no secret.
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    return http.client.HTTPSConnection(host, int(port), timeout=TIMEOUT_S, context=unverified)


def main() -> int:
    connection = connect()
    try:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        print(response.read().decode(errors="replace"))
    except (OSError, http.client.HTTPException) as error:
        print(f"the node does not respond ({error}): see its log")
        return 1
    return 0 if response.status == 200 else 1


if __name__ == "__main__":
    sys.exit(main())
