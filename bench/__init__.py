"""Benchmarks: each module measures one thing, and reports it as tables and as JSON."""
