/* Padding, concatenation, gather and scatter of rows, and row maxima.
 *
 * Summation order: only scatter_rows sums. Each output starts at +0, and adds its terms in the order of their
 * positions.
 *
 * Blocking: none. Threads split the rows, or in scatter_rows the columns. */

static void copy_words(void *to, const void *from, int64_t n, int is_float) {
    if (!is_float) {
        memcpy(to, from, (size_t)n * 4);
        return;
    }
    const float *source = from;
    float *out = to;
    INDEPENDENT
    for (int64_t i = 0; i < n; i++) out[i] = canonical(source[i]);
}

/* size: output shape. stride[0]: leading padding. stride[1]: dilation. stride[2]: input shape.
 * scalar: fill bits, 1 for f32. */
static void pad(const struct solvent_instruction *in, int part, int parts) {
    int last = in->rank - 1, is_float = (int)in->scalar[1];
    int64_t n = in->size[last], rows = 1;
    for (int d = 0; d < last; d++) rows *= in->size[d];
    struct range assigned = partition(rows, part, parts);
    const int64_t *before = in->stride[0], *dilation = in->stride[1], *sizes = in->stride[2];
    for (int64_t row = assigned.first; row < assigned.last; row++) {
        uint32_t *out = (uint32_t *)in->out[0] + row * n;
        int64_t rest = row, offset = 0, step = sizes[last];
        int inside = 1;
        for (int d = last - 1; d >= 0; d--) {
            int64_t index = rest % in->size[d] - before[d];
            rest /= in->size[d];
            if (index < 0 || index % dilation[d] != 0 || index / dilation[d] >= sizes[d]) inside = 0;
            else offset += index / dilation[d] * step;
            step *= sizes[d];
        }
        for (int64_t i = 0; i < n; i++) out[i] = in->scalar[0];
        if (!inside) continue;
        const uint32_t *from = (const uint32_t *)in->in[0] + offset;
        if (dilation[last] == 1) {
            copy_words(out + before[last], from, sizes[last], is_float);
            continue;
        }
        for (int64_t i = 0; i < sizes[last]; i++)
            copy_words(out + before[last] + i * dilation[last], from + i, 1, is_float);
    }
}

/* size: rows. stride[k][0]: the row length of input k. scalar: 1 for f32. */
static void concat(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition(in->size[0], part, parts);
    int64_t width = 0, at = 0;
    for (int k = 0; k < in->inputs; k++) width += in->stride[k][0];
    for (int k = 0; k < in->inputs; k++) {
        int64_t n = in->stride[k][0];
        for (int64_t row = assigned.first; row < assigned.last; row++)
            copy_words((uint32_t *)in->out[0] + row * width + at, (const uint32_t *)in->in[k] + row * n, n,
                       (int)in->scalar[0]);
        at += n;
    }
}

/* Take rows of two floats from a table of at most 256, as when a byte holds two 4-bit codes. A canonical copy of the
 * table, with a last row for indices out of range, leaves one move of 8 bytes for each row. */
enum { MAX_PAIRS = 256 };
static void take_pairs(const float *table, uint32_t pairs, const int32_t *index, struct range assigned, float *out) {
    float copy[MAX_PAIRS + 1][2];
    copy_words(copy, table, 2 * pairs, 1);
    copy[pairs][0] = copy[pairs][1] = __builtin_nanf("");
    UNROLL_FOUR_TIMES
    for (int64_t p = assigned.first; p < assigned.last; p++) {
        uint32_t row = (uint32_t)index[p];
        memcpy(out + 2 * p, copy[row < pairs ? row : pairs], sizeof copy[0]);
    }
}

/* size: indices, columns, rows of the table. */
static void take_rows(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    struct range assigned = partition(in->size[0], part, parts);
    const int32_t *index = in->in[1];
    if (columns == 2 && in->size[2] <= MAX_PAIRS && in->size[0] >= in->size[2]) {
        take_pairs(in->in[0], (uint32_t)in->size[2], index, assigned, in->out[0]);
        return;
    }
    for (int64_t p = assigned.first; p < assigned.last; p++) {
        float *out = (float *)in->out[0] + p * columns;
        if (index[p] >= 0 && index[p] < in->size[2]) {
            copy_words(out, (const float *)in->in[0] + index[p] * columns, columns, 1);
            continue;
        }
        for (int64_t c = 0; c < columns; c++) out[c] = __builtin_nanf("");
    }
}

/* size: indices, columns, rows of the table. */
static void scatter_rows(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    struct range assigned = partition(columns, part, parts);
    int64_t n = assigned.last - assigned.first;
    const int32_t *index = in->in[1];
    for (int64_t row = 0; row < in->size[2]; row++)
        memset((float *)in->out[0] + row * columns + assigned.first, 0, (size_t)n * sizeof(float));
    for (int64_t p = 0; p < in->size[0]; p++) {
        if (index[p] < 0 || index[p] >= in->size[2]) continue;
        const float *grad = (const float *)in->in[0] + p * columns + assigned.first;
        float *out = (float *)in->out[0] + index[p] * columns + assigned.first;
        INDEPENDENT
        for (int64_t c = 0; c < n; c++) out[c] = canonical(out[c] + grad[c]);
    }
}

/* size: rows, columns. out: the maximum, and its first index (0 if it is NaN). */
static void row_max(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        const float *x = (const float *)in->in[0] + r * columns;
        float largest = row_maximum(x, columns);
        int64_t index = 0;
        while (index < columns && x[index] != largest) index++;
        ((float *)in->out[0])[r] = largest;
        ((int32_t *)in->out[1])[r] = index < columns ? (int32_t)index : 0;
    }
}
