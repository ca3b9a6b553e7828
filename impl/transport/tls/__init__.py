"""TLS for peers and clients: certificates that may change while a node runs, and the sessions of connections."""
