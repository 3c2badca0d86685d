"""Auditing proofs: replaying segments, challenging false claims, and playing disputes."""
