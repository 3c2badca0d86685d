"""The exact kernels in NumPy: the same bits without a compiler, about a hundred times slower."""
