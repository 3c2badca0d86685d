"""Peer-to-peer transport between untrusted peers. It handles topics, protocol names and bytes, not their meaning."""
