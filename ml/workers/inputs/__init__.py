"""Fetching, decrypting and checking a task's programs, data and start state."""
