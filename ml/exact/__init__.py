"""Bit-exact execution of programs: instructions, memory planning, and the C, CUDA and NumPy backends."""
