/* Arithmetic that avoids the slow path of subnormals, into which an optimizer's moments decay.
 *
 * Intel's CPUs take over 100 cycles to multiply or divide if an operand or the result is subnormal.
 * Conversions have no such path, and no float is subnormal as a double. So with `in_double` set, these functions
 * compute in double, and round to float. The bits are the same for every input: a product of floats is exact in double,
 * and a quotient may be rounded twice, since 53 >= 2 * 24 + 2 (Figueroa 1995). */

/* Whether a lane is not zero, but so small that a product may be subnormal. This decides only the speed. */
INLINE int has_tiny(lanes x) {
#if defined(SOLVENT_SIGN_MASK)
    lane_bits size = (lane_bits)magnitudes(x);
    return sign_mask((size - (int32_t)to_bits(0x1p-100f)) & -size) != 0;
#else
    return 0; /* the test would be slow, and Arm's CPUs have no slow path */
#endif
}

/* Widen x, and hide that it was a float. The compiler knows the rule above too, and would compute in float again. */
INLINE void widen_opaquely(lanes x, doubles to[2]) {
    widen(x, to);
    __asm__("" : "+m"(to[0]), "+m"(to[1]));
}

INLINE lanes times(const int in_double, lanes a, lanes b) {
    if (!in_double) return a * b;
    doubles x[2], y[2];
    widen_opaquely(a, x);
    widen(b, y);
    return narrow(x[0] * y[0], x[1] * y[1]);
}

INLINE lanes divided(const int in_double, lanes a, lanes b) {
    if (!in_double) return a / b;
    doubles x[2], y[2];
    widen_opaquely(a, x);
    widen(b, y);
    return narrow(x[0] / y[0], x[1] / y[1]);
}
