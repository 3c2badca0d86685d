"""One task, whichever run it belongs to: its files and keys on this machine, its state on chain, and its result."""
