"""A running node: configuration, keys, blobs, and the event loop that connects `chain` to disk and network."""

from solvent.version import VERSION as VERSION
