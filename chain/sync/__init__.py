"""Catching up with the network: block sync, warp sync, and the state and history behind it."""
