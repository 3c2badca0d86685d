"""A node's blobs, large files named by their Merkle root: storage, exchange with peers, and data availability."""
