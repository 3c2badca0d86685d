"""Converting float32 programs to half-precision weights or int8 matmuls."""
