"""A solver's training loop, and the upload of its checkpoints and heartbeats."""
