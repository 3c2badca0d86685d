"""Scheduled runtime upgrades: validators' readiness, and dry runs."""
