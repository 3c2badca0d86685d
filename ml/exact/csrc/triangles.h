/* Shortcuts for matmuls with a triangular left operand, as in causal attention. Zero times a finite number is a zero,
 * so that term can be skipped.
 *
 * The exception is a sum of -0, which a skipped term could change to +0. Sums start at +0, so leading zeros never
 * matter. Trailing zeros matter if a sum has underflowed to -0. The tile is then computed again with them.
 *
 * MASKED means that outputs above the diagonal are never read (ml/exact/masks.py). */
enum {
    DENSE,
    LOWER,
    UPPER,
    MASKED,
};

/* Whether all n floats are zeros of any sign. The last vector may overlap the one before. */
INLINE int are_zeros(const float *x, int64_t n) {
    lane_bits found = {0};
    for (int64_t i = 0; i + LANES <= n; i += LANES) found |= (lane_bits)load(x + i);
    if (n >= LANES) found |= (lane_bits)load(x + n - LANES);
    else
        for (int64_t i = 0; i < n; i++) found |= (int32_t)to_bits(x[i]);
    return sign_mask((lanes)found != 0.0f) == 0;
}

/* Whether `count` rows of n floats are finite: only then is x - x a zero. */
static int are_finite(const float *x, int64_t count, int64_t row_stride, int64_t n) {
    lane_bits found = {0};
    for (int64_t r = 0; r < count; r++) {
        const float *at = x + r * row_stride;
        int64_t i = 0;
        for (; i + LANES <= n; i += LANES) found |= (lane_bits)(load(at + i) - load(at + i));
        for (; i < n; i++) found |= (int32_t)to_bits(at[i] - at[i]);
    }
    return sign_mask(found != 0) == 0;
}

/* Detect a square A that is zero for k > i (LOWER) or, if transposed, for k < i (UPPER). Otherwise, or if B is not
 * finite, return DENSE. */
static int triangle_of(struct operand a, int64_t inner, const float *b, int64_t row_stride, int64_t n) {
    if (a.count != inner || inner < 2 || (a.k_stride != 1 && a.row_stride != 1)) return DENSE;
    int64_t stride = a.k_stride == 1 ? a.row_stride : a.k_stride;
    for (int64_t r = 0; r < inner - 1; r++)
        if (!are_zeros(a.data + r * stride + r + 1, inner - 1 - r)) return DENSE;
    if (!are_finite(b, inner, row_stride, n)) return DENSE;
    return a.k_stride == 1 ? LOWER : UPPER;
}
