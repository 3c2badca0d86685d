"""Bit-exact training on an NVIDIA GPU.

The kernels of ``kernels.cu`` are compiled at run time (`compiler`) and launched through the CUDA driver (`driver`) by
the same instruction records as the CPU's (`machine`, `launches`).

The tests need no GPU. A C++ compiler turns the same source into host code, whose bits they compare with the
interpreter's, and NVRTC compiles for every architecture without a device.
"""
