"""Tolerant mode in workers: self-checked training, noise profiles, reports, magnitudes, and their challenges."""
