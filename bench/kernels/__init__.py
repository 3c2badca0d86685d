"""Benchmarks that check that the kernels are bit-exact on every compiler, CPU, GPU and input."""
