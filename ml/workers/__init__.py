"""The worker roles (solver, verifier and whistleblower), which run as separate programs and use a node's JSON-RPC."""
