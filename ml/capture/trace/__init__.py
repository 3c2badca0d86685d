"""Tracing: from a PyTorch step to an ATen graph, despite wrappers, data-dependent branches and Python state."""
