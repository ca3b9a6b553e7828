"""Re-exports ``SyncClient`` from ``impl.client.client``."""

from impl.client.client import SyncClient as SyncClient
