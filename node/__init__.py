"""A running node: configuration, keys, blobs, and the event loop that connects `chain` to disk and network."""

VERSION = "0.2.1"
"""Of all of Solvent, as pyproject.toml has it: what ``solvent --version`` and ``system_version`` say."""
