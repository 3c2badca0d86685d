"""The runtime's pallets. ARCHITECTURE.md lists them."""
