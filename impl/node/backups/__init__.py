"""Takes backups of running, stopped and deleted nodes, and starts a new cluster from one."""
