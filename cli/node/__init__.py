"""Commands that run nodes, and their shared options."""
