"""Commands that query a node or send transactions over RPC."""
