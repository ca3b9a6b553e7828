"""Takes, keeps and transfers snapshots."""
