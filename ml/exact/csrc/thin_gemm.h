/* Matmul of a thin operand P with a large operand Q whose columns are contiguous, as in LoRA's weight gradients.
 *
 * Summation order: that of gemm.h. A sum is stored and resumed within its block, which does not round it.
 *
 * Blocking: reading Q takes most of the time, so it is read once, in place, along THIN_STEP of its rows at a time.
 * Threads split its columns. */
enum {
    MAX_THIN = 16, /* rows of P */
    THIN_MR = MR / 4 * 4,
    THIN_STEP = 32,
    THIN_COLUMNS = 1024,                      /* columns of Q whose sums are kept at a time */
    THIN_STRIDE = THIN_COLUMNS + LINE_FLOATS, /* the extra line spreads rows of sums over the cache's sets */
};

/* Output (i, j) is out[i * row_stride + j * column_stride]. */
struct thin_matmul {
    struct operand p, q;
    int64_t inner;
    float *out;
    int64_t row_stride, column_stride;
};

/* Continue the sums of a tile with `depth` terms. `p` is packed as [k][MAX_THIN]. */
INLINE void thin_micro_kernel(int64_t depth, const float *p, const float *q, int64_t q_stride, float *sums) {
    enum { rows = THIN_MR, vectors = NR_VECTORS };
    lanes s[rows][vectors];
    EACH_SUM s[i][v] = load(sums + i * THIN_STRIDE + v * LANES);
    UNROLL_TWICE
    for (int64_t k = 0; k < depth; k++, p += MAX_THIN, q += q_stride) {
        for (int j = 0; j < NR; j += LINE_FLOATS) __builtin_prefetch(q + THIN_STEP * q_stride + j, 0, 2);
        EACH_SUM s[i][v] = fused(broadcast(p[i]), load(q + v * LANES), s[i][v]);
    }
    EACH_SUM store(sums + i * THIN_STRIDE + v * LANES, s[i][v]);
}

/* Sum the block of k that begins at `start`, for `count` columns from `first` on. */
static void sum_thin_block(const struct thin_matmul *m, int64_t start, int64_t first, int64_t count, float *sums) {
    struct operand p = m->p, q = m->q;
    int64_t end = start + count_block_terms(start, m->inner, p.repeated_terms);
    float factors[THIN_STEP * MAX_THIN] = {0};
    for (int64_t i = 0; i < ceil_div(p.count, THIN_MR) * THIN_MR; i++)
        memset(sums + i * THIN_STRIDE, 0, (size_t)count * sizeof(float));
    for (int64_t k = start; k < end; k += THIN_STEP) {
        int64_t depth = min_i64(end - k, THIN_STEP);
        pack_transposed(MAX_THIN, factors, p.data + k * p.k_stride, p.count, depth, p.row_stride, p.k_stride);
        for (int64_t j = 0; j < count; j += NR)
            for (int64_t i = 0; i < p.count; i += THIN_MR)
                thin_micro_kernel(depth, factors + i, q.data + k * q.k_stride + first + j, q.k_stride,
                                  sums + i * THIN_STRIDE + j);
    }
}

/* Compute `count` <= THIN_COLUMNS columns, a multiple of NR. */
static void multiply_thin_columns(const struct thin_matmul *m, int64_t first, int64_t count, float *scratch) {
    float *totals = scratch;
    float *sums = scratch + MAX_THIN * THIN_STRIDE;
    sum_thin_block(m, 0, first, count, totals);
    for (int64_t k = KC; k < m->inner; k += KC) {
        sum_thin_block(m, k, first, count, sums);
        for (int64_t i = 0; i < m->p.count; i++)
            for (int64_t at = i * THIN_STRIDE; at < i * THIN_STRIDE + count; at += LANES)
                store(totals + at, load(totals + at) + load(sums + at));
    }
    for (int64_t i = 0; i < m->p.count; i++) {
        float *out = m->out + i * m->row_stride + first * m->column_stride;
        for (int64_t j = 0; j < count; j++) out[j * m->column_stride] = canonical(totals[i * THIN_STRIDE + j]);
    }
}

/* One thread's part of a `struct thin_matmul`. Columns that do not fill a tile go to gemm.h. */
static void thin_gemm_part(const void *matmul, int part, int parts, float *scratch) {
    const struct thin_matmul *m = matmul;
    struct range columns = partition_by(NR, m->q.count, part, parts);
    int64_t end = columns.last - columns.last % NR;
    for (int64_t j = columns.first; j < end; j += THIN_COLUMNS)
        multiply_thin_columns(m, j, min_i64(end - j, THIN_COLUMNS), scratch);
    if (end == columns.last) return;
    struct operand rest = m->q;
    rest.data += end;
    rest.count -= end;
    gemm_oriented(m->p, rest, m->inner, m->out + end * m->column_stride, m->row_stride, m->column_stride,
                  alone(scratch));
}
