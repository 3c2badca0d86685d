"""What `solvent.runtime.crypto` imports from PyNaCl, over libsodium's own WebAssembly build. Installed as ``nacl``."""

__version__ = "adapter for libsodium.js"

pwhash = None
"""The page reads no key file."""
