"""Transformations of a program or its model: fusion, the quick GELU, and first layers that run locally."""
