"""Preparing a compiled task for either backend: its start, its checkpoints, and its files on this machine."""
