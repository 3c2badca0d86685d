"""Views that render the chain's records as RPC responses."""
