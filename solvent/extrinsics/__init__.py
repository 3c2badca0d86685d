"""Checking and sending calls: their arguments, the sender's balance, and the dry run."""
