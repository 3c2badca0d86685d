"""A client's connection to its nodes: requests, failover, new heads, cached storage and blob transfers."""
