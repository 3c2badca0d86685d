"""A program's graph while it is built: typed values, shared subexpressions and fused kernels."""
