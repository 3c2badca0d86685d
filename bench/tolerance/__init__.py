"""Benchmarks of tolerant mode: how far honest and dishonest training end from the exact replay."""
