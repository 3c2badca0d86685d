/* Products whose operands end in one line that repeats, as those of an unpadded batch do (ml/capture/passes/unpadding.py).
 *
 * Rows of A with the same bits give rows of the output with the same bits, so one is computed and the others are copied.
 *
 * A term of a sum with a zero factor is a zero or NaN. It can change the sum once, from -0 to +0 or to NaN, and the same term
 * again changes nothing. So each block of k ends with the first of the terms that repeat. */

/* How many of the last of `count` lines of n floats have the bits of the line before them. */
static int64_t count_repeated_rows(const float *x, int64_t count, int64_t n) {
    int64_t distinct = count;
    while (distinct > 1 && memcmp(x + (distinct - 1) * n, x + (distinct - 2) * n, (size_t)n * sizeof(float)) == 0) distinct--;
    return count - distinct;
}

/* How many of the last values of k repeat terms with a zero factor. For each k, A has a line of m floats and B one of n. */
static int64_t count_repeated_terms(const float *a, int64_t m, const float *b, int64_t n, int64_t inner) {
    if (inner < 2) return 0;
    if (!are_zeros(a + (inner - 1) * m, m) && !are_zeros(b + (inner - 1) * n, n)) return 0;
    int64_t in_a = count_repeated_rows(a, inner, m), in_b = count_repeated_rows(b, inner, n);
    return in_a < in_b ? in_a : in_b;
}

/* Copy n floats to the same place in each of the `copies` rows that follow, `row` floats apart. */
static void repeat_row(float *from, int64_t n, int64_t row_stride, int64_t copies) {
    for (int64_t i = 1; i <= copies; i++) memcpy(from + i * row_stride, from, (size_t)n * sizeof(float));
}
