"""The network's side of a library's trainer: dividing its loop into tasks, and resuming from a checkpoint."""
