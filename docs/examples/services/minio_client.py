"""The client of minio.toml. It signs requests with MinIO's default credentials, in version 2 of S3's scheme."""

import hmac
import json
import os
import sys
from base64 import b64encode
from contextlib import closing
from email.utils import formatdate
from http.client import HTTPConnection, HTTPException


def send(method: str, path: str, body: str = "", allowed_error: str = "none") -> str | None:
    """Return the response's body, or None for the allowed error."""
    date = formatdate(usegmt=True)
    signature = b64encode(hmac.digest(b"minioadmin", f"{method}\n\n\n{date}\n{path}".encode(), "sha1")).decode()
    with closing(HTTPConnection(os.environ["HOST"], int(os.environ["PORT"]), timeout=2)) as connection:
        connection.request(method, path, body, {"Date": date, "Authorization": f"AWS minioadmin:{signature}"})
        response = connection.getresponse()
        text = response.read().decode()

    if f"<Code>{allowed_error}</Code>" in text:
        return None
    if response.status != 200:
        raise HTTPException(f"{response.status} {text}")
    return text


def execute(f: str, key: str, value: int) -> object:
    if f == "read":
        return send("GET", f"/registers/{key}", allowed_error="NoSuchKey")
    if f == "write":
        return send("PUT", f"/registers/{key}", str(value))
    if f == "healthy":
        send("GET", "/minio/health/cluster")
        send("PUT", "/registers", allowed_error="BucketAlreadyOwnedByYou")
        return True
    raise NotImplementedError(f)


for line in sys.stdin:
    try:
        answer = {"type": "ok", "value": execute(**json.loads(line))}
    except (OSError, HTTPException) as error:
        answer = {"type": "info", "error": repr(error)}
    print(json.dumps(answer), flush=True)
