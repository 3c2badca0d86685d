"""A running node: configuration, keys, blobs, and the event loop that connects `chain` to disk and network."""

VERSION = "0.6.0"
"""Solvent's version, as in pyproject.toml. ``solvent --version`` and ``system_version`` report it."""
