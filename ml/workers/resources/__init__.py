"""A worker's devices, memory and disk, and their allocation to tasks."""
