"""The values that the 4-bit codes of bitsandbytes stand for."""

# fmt: off
NF4 = (
    -1.0, -0.6961928009986877, -0.5250730514526367, -0.39491748809814453,
    -0.28444138169288635, -0.18477343022823334, -0.09105003625154495, 0.0,
    0.07958029955625534, 0.16093020141124725, 0.24611230194568634, 0.33791524171829224,
    0.44070982933044434, 0.5626170039176941, 0.7229568362236023, 1.0,
)
"""The quantiles of a normal distribution, from appendix E of Dettmers et al. 2023 (arXiv:2305.14314)."""
# fmt: on
FP4 = tuple(sign * magnitude / 12 for sign in (1, -1) for magnitude in (0, 0.0625, 8, 12, 4, 6, 2, 3))
LEVELS = {"nf4": NF4, "fp4": FP4}
"""The value of each code. It is not read from the library, so that a program's bytes do not depend on its version."""
