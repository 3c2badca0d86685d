"""Tracing: from a PyTorch step to an ATen graph. Start with `tracer`."""
