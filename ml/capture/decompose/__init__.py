"""Functions of PyTorch and TRL, defined in simpler operators that can be traced and lowered."""
