"""TLS for peers and clients: certificates that may change while a node runs, and streams that report TLS errors."""
