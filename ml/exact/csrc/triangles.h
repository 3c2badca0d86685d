/* Products with a triangle on the left, as attention has them behind its mask: where one factor is a zero and the other one is
 * finite, the product is a zero, and a sum is the same without it.
 *
 * The exception is a sum that is -0: what is left out may turn it into +0. A sum begins at +0 and adding a zero leaves that, so
 * zeros at the beginning never matter. Zeros at the end do where rounding has made a -0; then the tile is computed with them.
 *
 * MASKED: of the result nobody reads what is above the diagonal (ml/exact/masks.py). */
enum { DENSE, LOWER, UPPER, MASKED };

/* Whether all n floats are zeros of any sign. The last vector may overlap the one before. */
INLINE int are_zeros(const float *x, int64_t n) {
    lane_bits found = {0};
    for (int64_t i = 0; i + LANES <= n; i += LANES) found |= (lane_bits)load(x + i);
    if (n >= LANES) found |= (lane_bits)load(x + n - LANES);
    else for (int64_t i = 0; i < n; i++) found |= (int32_t)to_bits(x[i]);
    return sign_mask((lanes)found != 0.0f) == 0;
}

/* Whether `count` lines of n floats are finite: only then is x - x a zero. */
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

/* LOWER where a square matrix has only zeros for k > i, UPPER where it has them for k < i; DENSE where it has neither, or where
 * the other matrix, with lines of n floats, is not finite. */
static int triangle_of(struct operand a, int64_t inner, const float *b, int64_t row_stride, int64_t n) {
    if (a.count != inner || inner < 2 || (a.k_stride != 1 && a.row_stride != 1)) return DENSE;
    int64_t stride = a.k_stride == 1 ? a.row_stride : a.k_stride;
    for (int64_t r = 0; r < inner - 1; r++)
        if (!are_zeros(a.data + r * stride + r + 1, inner - 1 - r)) return DENSE;
    if (!are_finite(b, inner, row_stride, n)) return DENSE;
    return a.k_stride == 1 ? LOWER : UPPER;
}
