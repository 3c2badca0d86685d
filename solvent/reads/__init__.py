"""Reading the chain through a `Client`: with a cache for workers, or with proofs against a known network."""
