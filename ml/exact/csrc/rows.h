/* Reductions, and the row operators of classification losses.
 *
 * Summation order (lane_sum and blocked_sum in runtime/vm/instructions.py):
 *   rows        16 lanes start at +0, whatever the vector width. Lane l adds x[l], x[l + 16], ... in order.
 *               Then lane l adds lane l + 8, then l + 4, l + 2 and l + 1.
 *   block sums  Each block of 4096 elements is summed like a row. Squares are rounded first.
 *   columns     Each block of 256 rows is summed in order from +0. The blocks' sums are added in order.
 *
 * Blocking: threads split the outputs, never a sum. col_sum handles STRIP columns at a time. */

/* Add x[i] to lane i % 16, with i ascending. No lane can be -0, so a missing element may be added as +0. */
INLINE void add_to_lanes(float sums[16], const float *x, int64_t n) {
    enum { VECTORS = 16 / LANES };
    lanes s[VECTORS];
    int64_t i = 0;
    UNROLL
    for (int v = 0; v < VECTORS; v++) s[v] = load(sums + v * LANES);
    for (; i + 16 <= n; i += 16) {
        UNROLL
        for (int v = 0; v < VECTORS; v++) s[v] += load(x + i + v * LANES);
    }
    UNROLL
    for (int v = 0; v < VECTORS; v++) store(sums + v * LANES, s[v]);
    for (int64_t l = 0; i + l < n; l++) sums[l] += x[i + l];
}

INLINE float row_total(const float *x, int64_t n) {
    float sums[16] = {0};
    add_to_lanes(sums, x, n);
    return reduce_lanes(sums);
}

/* Sum rows of two to four elements, as in grouped-query attention, vectorized over rows. The unused lanes add only
 * +0. */
INLINE void sum_short_rows(const int n, const float *x, float *out, struct range rows) {
    for (int64_t r = rows.first; r < rows.last; r++) {
        const float *row = x + r * n;
        out[r] = canonical(((row[0] + (n > 2 ? row[2] : 0.0f)) + (row[1] + (n > 3 ? row[3] : 0.0f))) + 0.0f);
    }
}

static void row_sum(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition(in->size[0], part, parts);
    const float *x = in->in[0];
    float *out = in->out[0];
    int64_t n = in->size[1];
    if (n == 2) sum_short_rows(2, x, out, assigned);
    else if (n == 3) sum_short_rows(3, x, out, assigned);
    else if (n == 4) sum_short_rows(4, x, out, assigned);
    else
        for (int64_t r = assigned.first; r < assigned.last; r++) out[r] = row_total(x + r * n, n);
}

/* size: rows, columns. */
static void col_sum(const struct solvent_instruction *in, int part, int parts) {
    enum { STRIP = 128 };
    int64_t rows = in->size[0], columns = in->size[1];
    struct range assigned = partition(columns, part, parts);
    float *out = in->out[0];
    for (int64_t c = assigned.first; c < assigned.last; c += STRIP) {
        int64_t width = assigned.last - c < STRIP ? assigned.last - c : STRIP;
        float total[STRIP] = {0}, sum[STRIP];
        for (int64_t start = 0; start < rows; start += 256) {
            int64_t end = start + 256 < rows ? start + 256 : rows;
            memset(sum, 0, sizeof sum);
            for (int64_t r = start; r < end; r++) {
                const float *x = (const float *)in->in[0] + r * columns + c;
                INDEPENDENT
                for (int64_t j = 0; j < width; j++) sum[j] += x[j];
            }
            for (int64_t j = 0; j < width; j++) total[j] = start == 0 ? sum[j] : total[j] + sum[j];
        }
        for (int64_t j = 0; j < width; j++) out[c + j] = canonical(total[j]);
    }
}

static void block_sum(const struct solvent_instruction *in, int part, int parts) {
    enum { FLAT_BLOCK = 4096 };
    int64_t n = in->size[0];
    struct range assigned = partition((n + FLAT_BLOCK - 1) / FLAT_BLOCK, part, parts);
    for (int64_t b = assigned.first; b < assigned.last; b++)
        ((float *)in->out[0])[b] = row_total((const float *)in->in[0] + b * FLAT_BLOCK,
                                             n - b * FLAT_BLOCK < FLAT_BLOCK ? n - b * FLAT_BLOCK : FLAT_BLOCK);
}

static void block_square_sum(const struct solvent_instruction *in, int part, int parts) {
    enum {
        FLAT_BLOCK = 4096,
        PIECE = 256,
    };
    int64_t n = in->size[0];
    struct range assigned = partition((n + FLAT_BLOCK - 1) / FLAT_BLOCK, part, parts);
    for (int64_t b = assigned.first; b < assigned.last; b++) {
        int64_t end = n - b * FLAT_BLOCK < FLAT_BLOCK ? n - b * FLAT_BLOCK : FLAT_BLOCK;
        const float *x = (const float *)in->in[0] + b * FLAT_BLOCK;
        float sums[16] = {0}, squares[PIECE];
        for (int64_t i = 0; i < end; i += PIECE) {
            int64_t count = end - i < PIECE ? end - i : PIECE;
            INDEPENDENT
            for (int64_t j = 0; j < count; j++) squares[j] = x[i + j] * x[i + j];
            add_to_lanes(sums, squares, count);
        }
        ((float *)in->out[0])[b] = reduce_lanes(sums);
    }
}

/* Map float bits to integers with the same order. This is its own inverse. */
INLINE int32_t ordered(int32_t bits) { return bits ^ (int32_t)((uint32_t)(bits >> 31) >> 1); }

/* The largest of n values, NaN winning and +0 above -0. As ordered integers, NaN lies beyond either infinity. */
INLINE float row_maximum(const float *x, int64_t n) {
    int32_t most = INT32_MIN, least = INT32_MAX;
    for (int64_t i = 0; i < n; i++) {
        int32_t key = ordered((int32_t)to_bits(x[i]));
        most = key > most ? key : most;
        least = key < least ? key : least;
    }
    return canonical(from_bits((uint32_t)ordered(least < ordered((int32_t)to_bits(-INFINITY)) ? least : most)));
}

/* out: max[R], log of the total[R], log-probabilities[R, C]. */
static void log_softmax(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        const float *x = (const float *)in->in[0] + r * columns;
        float *out = (float *)in->out[2] + r * columns, largest = row_maximum(x, columns), sums[16] = {0},
              exponentials[RUN];
        for (int64_t i = 0; i < columns; i += RUN) {
            int64_t count = columns - i < RUN ? columns - i : RUN;
            shifted_exp_run(x + i, largest, exponentials, count);
            add_to_lanes(sums, exponentials, count);
        }
        float total = log_one(reduce_lanes(sums));
        ((float *)in->out[0])[r] = largest;
        ((float *)in->out[1])[r] = total;
        INDEPENDENT
        for (int64_t c = 0; c < columns; c++) out[c] = canonical((x[c] - largest) - total);
    }
}

/* in: grad, out; out: total[R] of grad, main = grad - exp(out) * total. */
static void log_softmax_backward(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        const float *grad = (const float *)in->in[0] + r * columns, *log_p = (const float *)in->in[1] + r * columns;
        float *out = (float *)in->out[1] + r * columns, total = row_total(grad, columns), exponentials[RUN];
        ((float *)in->out[0])[r] = total;
        for (int64_t i = 0; i < columns; i += RUN) {
            int64_t count = columns - i < RUN ? columns - i : RUN;
            exp_run(log_p + i, exponentials, count);
            INDEPENDENT
            for (int64_t c = 0; c < count; c++) out[i + c] = canonical(grad[i + c] - exponentials[c] * total);
        }
    }
}

/* size: R, C. */
static void nll_backward(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    struct range assigned = partition(in->size[0], part, parts);
    const int32_t *labels = in->in[1];
    float value = canonical(from_bits(to_bits(*(const float *)in->in[0]) ^ 0x80000000u));
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        float *out = (float *)in->out[0] + r * columns;
        memset(out, 0, (size_t)columns * sizeof(float));
        if (labels[r] >= 0 && labels[r] < columns) out[labels[r]] = value;
    }
}
