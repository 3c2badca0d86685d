"""One running node: configuration, keys, blobs, and the pump between the objects of `chain` and the world."""

VERSION = "0.2.1"
"""Of all of Solvent, as pyproject.toml has it: what ``solvent --version`` and ``system_version`` say."""
