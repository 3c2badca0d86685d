"""Maintenance commands for a node's data directory, mostly for use while the node is stopped."""
