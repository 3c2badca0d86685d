"""A task's checkpoints: their files and manifest, the background writer, and the loss log."""
