"""Running a compiled task on this machine, with the bits of a chain's solver. It needs neither a node nor PyTorch."""
