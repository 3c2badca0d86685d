/* Shortcuts for matmuls whose operands end in a repeated row, as in an unpadded batch (ml/capture/passes/unpadding.py).
 *
 * Identical rows of A give identical rows of the output, so one is computed and the others are copied.
 *
 * A term with a zero factor is a zero or NaN. It can change a sum once, from -0 to +0 or to NaN, and adding it again
 * changes nothing. So each block of k stops after the first of the repeated terms. */

/* Count the trailing rows, of n floats each, that have the same bits as the row before. */
static int64_t count_repeated_rows(const float *x, int64_t count, int64_t n) {
    int64_t distinct = count;
    while (distinct > 1 && memcmp(x + (distinct - 1) * n, x + (distinct - 2) * n, (size_t)n * sizeof(float)) == 0)
        distinct--;
    return count - distinct;
}

/* Count the trailing values of k that repeat terms with a zero factor. A is [k][m], and B is [k][n]. */
static int64_t count_repeated_terms(const float *a, int64_t m, const float *b, int64_t n, int64_t inner) {
    if (inner < 2) return 0;
    if (!are_zeros(a + (inner - 1) * m, m) && !are_zeros(b + (inner - 1) * n, n)) return 0;
    int64_t in_a = count_repeated_rows(a, inner, m), in_b = count_repeated_rows(b, inner, n);
    return in_a < in_b ? in_a : in_b;
}

/* Copy n floats into each of the next `copies` rows. */
static void repeat_row(float *from, int64_t n, int64_t row_stride, int64_t copies) {
    for (int64_t i = 1; i <= copies; i++) memcpy(from + i * row_stride, from, (size_t)n * sizeof(float));
}
