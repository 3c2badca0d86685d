"""Bit-exact training on an NVIDIA GPU.

`launches` chooses the kernels of each instruction: those of ``kernels.cu``, generated `maps`, `matmul` or `int8`.
They are compiled at run time (`compiler`), and a `machine` runs them through the CUDA driver (`driver`).

``make test-gpu`` needs no GPU. It runs NVRTC's PTX on a stand-in for the driver, and counts in the machine code.
"""
