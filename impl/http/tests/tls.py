"""Certificates and encrypted connections for tests."""

import ssl

import trio

from telegraft.impl.transport.tls.tests.authority import authority


def client_context():
    context = ssl.create_default_context()
    authority("ours").configure_trust(context)
    return context


def encrypted(stream):
    return trio.SSLStream(stream, client_context(), server_hostname="localhost", https_compatible=True)
