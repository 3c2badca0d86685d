"""From a PyTorch training step to an ATen graph, despite wrappers, data-dependent branches and Python state."""
