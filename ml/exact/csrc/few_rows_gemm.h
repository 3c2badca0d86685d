/* Matmul of a few rows of A with a B whose k is contiguous, as when a linear layer decodes. B may be bfloat16.
 *
 * Summation order: that of gemm.h.
 *
 * Blocking: reading B takes most of the time, so it is read once, in place. The lanes are rows of A, which is packed
 * whole, and B's elements are broadcast.
 *   for each tile of B's columns
 *     for each block of k
 *       for each panel of A: the micro-kernel updates the tile's totals, and prefetches the next tile
 *
 * Threads split the columns. */
enum {
    MAX_FEW_ROWS = 32,
    MAX_FEW_TERMS = SCRATCH_FLOATS / MAX_FEW_ROWS,
    FEW_COLUMNS = 8,       /* of a tile with one vector of rows: enough sums to hide the latency of two FMA units */
    FEW_PART_COLUMNS = 48, /* whole tiles of either width, and enough of them to pay for packing A again */
};
_Static_assert(MAX_FEW_ROWS % NR == 0 && MR <= FEW_COLUMNS, "the totals hold whole panels, and either tile");

/* A tile's part of B in one block of k, as f32. `ahead` is where to prefetch, and moves by `step` with each term. */
struct few_rows_block {
    const float *b;
    int64_t stride, depth;
    const char *ahead;
    int64_t step;
};

/* Update totals[column][row] for `rows` columns of B and one panel of A. */
INLINE void few_rows_micro_kernel(const int rows, const int vectors, struct few_rows_block block, const float *panel,
                                  float *totals, int first) {
    lanes s[FEW_COLUMNS][NR_VECTORS];
    EACH_SUM s[i][v] = (lanes){0};
    UNROLL_TWICE
    for (int64_t k = 0; k < block.depth; k++, panel += vectors * LANES, block.ahead += block.step) {
        __builtin_prefetch(block.ahead);
        EACH_SUM s[i][v] = fused(broadcast(block.b[i * block.stride + k]), load(panel + v * LANES), s[i][v]);
    }
    if (!first) {
        EACH_SUM s[i][v] = load(totals + i * MAX_FEW_ROWS + v * LANES) + s[i][v];
    }
    EACH_SUM store(totals + i * MAX_FEW_ROWS + v * LANES, canonical_lanes(s[i][v]));
}

/* Widen `depth` terms of some columns of bfloat16 into [column][KC]. */
INLINE void widen_columns(const int columns, const char *from, int64_t column_bytes, int64_t depth, float *to) {
    for (int j = 0; j < columns; j++, from += column_bytes, to += KC) {
        int64_t k = 0;
        for (; k + LANES <= depth; k += LANES) store(to + k, load_stored(BF16_BYTES, from + k * BF16_BYTES));
        for (; k < depth; k++) {
            uint16_t half;
            memcpy(&half, from + k * BF16_BYTES, BF16_BYTES);
            to[k] = from_bits((uint32_t)half << 16);
        }
    }
}

/* Compute totals[column][row] for the tile of `width` columns that begins at column j. */
INLINE void sum_few_rows_tile(const int width, const int vectors, const struct matmul *m, int64_t j,
                              const float *panels, float *totals) {
    int size = m->b_bf16 != NULL ? BF16_BYTES : F32_BYTES;
    int64_t column_bytes = m->b.row_stride * size;
    const char *tile = (m->b_bf16 != NULL ? m->b_bf16 : (const char *)m->b.data) + j * column_bytes;
    float widened[FEW_COLUMNS * KC] __attribute__((aligned(64)));
    for (int64_t k = 0; k < m->inner; k += KC) {
        const char *ahead = tile + width * (column_bytes + k * size);
        struct few_rows_block block = {widened, KC, min_i64(m->inner - k, KC), ahead, width * size};
        if (size == BF16_BYTES) {
            widen_columns(width, tile + k * size, column_bytes, block.depth, widened);
        } else {
            block.b = (const float *)tile + k;
            block.stride = m->b.row_stride;
        }
        for (int64_t row = 0; row < m->a.count; row += vectors * LANES) {
            const float *panel = panels + row * m->inner + k * vectors * LANES;
            few_rows_micro_kernel(width, vectors, block, panel, totals + row, k == 0);
        }
    }
}

/* Compute some columns, in tiles of `width`. The last tile overlaps the one before, so that it ends with B. */
INLINE void multiply_few_rows(const int width, const int vectors, const struct matmul *m, struct range columns,
                              float *panels) {
    float totals[FEW_COLUMNS * MAX_FEW_ROWS] __attribute__((aligned(64)));
    int64_t panel_rows = vectors * LANES, whole = m->a.count - m->a.count % panel_rows;
    if (whole < m->a.count) memset(panels + whole * m->inner, 0, (size_t)(panel_rows * m->inner) * sizeof(float));
    pack_panels(panel_rows, panel_rows, panels, m->a.data, m->a.count, m->inner, m->a.row_stride, m->a.k_stride);
    for (int64_t j = columns.first; j < columns.last; j += width) {
        int64_t first = min_i64(j, m->b.count - width);
        sum_few_rows_tile(width, vectors, m, first, panels, totals);
        for (int64_t i = 0; i < m->a.count; i++)
            for (int64_t c = j - first; c < width; c++)
                m->out[i * m->out_stride + first + c] = totals[c * MAX_FEW_ROWS + i];
    }
}

/* One thread's part of a `struct matmul` that has at least FEW_COLUMNS columns. */
static void few_rows_part(const void *matmul, int part, int parts, float *scratch) {
    const struct matmul *m = matmul;
    struct range columns = partition_by(FEW_PART_COLUMNS, m->b.count, part, parts);
    if (m->a.count <= LANES) multiply_few_rows(FEW_COLUMNS, 1, m, columns, scratch);
    else multiply_few_rows(MR, NR_VECTORS, m, columns, scratch);
    repeat_last_row(m, columns);
}

static void few_rows_gemm(const struct matmul *m, struct solvent_team team) {
    run_units(team, few_rows_part, m, ceil_div(m->b.count, FEW_PART_COLUMNS));
}
