/* Matmuls on strips, for attention.h. A strip holds some rows of a matrix transposed, as [column][row], so that each
 * row has a vector lane. The other operand is broadcast from where it lies, and needs no packing.
 *
 * Summation order: that of gemm.h. A block's sum may be stored and continued, which rounds nothing. */
enum {
    WIDEST_STRIP = 64,
    NARROWEST_STRIP = 16,
    STRIP_CHUNK = 64, /* columns of a strip that stay in the L1 cache */
    /* With 32 registers, a tile has as many sums as gemm.h's, but needs fewer loads. */
    STRIP_TILE_ROWS = MR == 8 ? 4 : MR,
    STRIP_TILE_VECTORS = MR == 8 ? 4 : 2,
};

/* out[i][j] = fma(left[i][k], right[k][j], out[i][j]) for k < depth, from +0 unless the sums are continued. The rows of
 * `right` are padded to whole vectors. */
struct update {
    const float *left, *right;
    float *out;
    int64_t left_stride, k_stride, right_stride, out_stride, depth;
    int continues;
};

INLINE void update_tile(const int rows, const int vectors, const struct update *u, const float *left,
                        const float *right, float *out, int64_t out_stride) {
    lanes s[STRIP_TILE_ROWS][STRIP_TILE_VECTORS];
    EACH_SUM s[i][v] = u->continues ? load(out + i * out_stride + v * LANES) : (lanes){0};
    UNROLL_FOUR_TIMES
    for (int64_t k = 0; k < u->depth; k++) {
        lanes vector[STRIP_TILE_VECTORS];
        UNROLL
        for (int v = 0; v < vectors; v++) vector[v] = load(right + k * u->right_stride + v * LANES);
        EACH_SUM s[i][v] = fused(broadcast(left[i * u->left_stride + k * u->k_stride]), vector[v], s[i][v]);
    }
    EACH_SUM store(out + i * out_stride + v * LANES, s[i][v]);
}

/* Update some rows, and prefetch the next ones. */
INLINE void update_rows(const int rows, const struct update *u, int64_t first, int64_t columns) {
    const float *left = u->left + first * u->left_stride;
    float *out = u->out + first * u->out_stride;
    int64_t j = 0;
    if (u->k_stride == 1) prefetch_rows(left + rows * u->left_stride, rows, u->left_stride, u->depth);
    for (; j + STRIP_TILE_VECTORS * LANES <= columns; j += STRIP_TILE_VECTORS * LANES) {
        prefetch_rows(out + rows * u->out_stride + j, rows, u->out_stride, STRIP_TILE_VECTORS * LANES);
        update_tile(rows, STRIP_TILE_VECTORS, u, left, u->right + j, out + j, u->out_stride);
    }
    for (; STRIP_TILE_VECTORS > 2 && j + 2 * LANES <= columns; j += 2 * LANES)
        update_tile(rows, 2, u, left, u->right + j, out + j, u->out_stride);
    for (; j + LANES <= columns; j += LANES) update_tile(rows, 1, u, left, u->right + j, out + j, u->out_stride);
    if (j == columns) return;
    float edge[STRIP_TILE_ROWS * LANES] = {0};
    size_t bytes = (size_t)(columns - j) * sizeof(float);
    for (int i = 0; i < rows; i++) memcpy(edge + i * LANES, out + i * u->out_stride + j, bytes);
    update_tile(rows, 1, u, left, u->right + j, edge, LANES);
    for (int i = 0; i < rows; i++) memcpy(out + i * u->out_stride + j, edge + i * LANES, bytes);
}

static __attribute__((noinline)) void update_sums(const struct update u, int64_t rows, int64_t columns) {
    int64_t i = 0;
    /* Two tiles of four rows are faster than one of six and two single rows. */
    for (; i + STRIP_TILE_ROWS <= rows && (STRIP_TILE_ROWS == 4 || rows - i != 8); i += STRIP_TILE_ROWS)
        update_rows(STRIP_TILE_ROWS, &u, i, columns);
    for (; STRIP_TILE_ROWS > 4 && i + 4 <= rows; i += 4) update_rows(4, &u, i, columns);
    for (; i < rows; i++) update_rows(1, &u, i, columns);
}

/* out[left.count][width] = left times a strip, with only the `terms` of k < inner. `spare` is as large as `out`. */
static void times_strip(struct operand left, const float *strip, int64_t width, struct range terms, int64_t inner,
                        float *out, float *spare) {
    int64_t count = left.count * width;
    /* A block without terms gives +0. Wherever it comes, its only effect is that the total is not -0. */
    int has_total = terms.first >= terms.last || terms.first >= KC || terms.last <= (inner - 1) / KC * KC;
    if (has_total) memset(out, 0, (size_t)count * sizeof(float));
    for (int64_t k = terms.first; k < terms.last; has_total = 1) {
        int64_t end = min_i64(k / KC * KC + KC, terms.last);
        struct update u = {.out = has_total ? spare : out,
                           .left_stride = left.row_stride,
                           .k_stride = left.k_stride,
                           .right_stride = width,
                           .out_stride = width};
        for (; k < end; k += u.depth, u.continues = 1) {
            u.left = left.data + k * left.k_stride;
            u.right = strip + k * width;
            u.depth = min_i64(end - k, left.k_stride == 1 ? 2 * STRIP_CHUNK : STRIP_CHUNK);
            update_sums(u, left.count, width);
        }
        for (int64_t i = 0; i < count && has_total; i += LANES) store(out + i, load(out + i) + load(spare + i));
    }
}

/* to[j][i] = from[i][j]. */
static void transpose_floats(float *to, int64_t to_stride, const float *from, int64_t from_stride, int64_t rows,
                             int64_t columns) {
    pack_transposed(to_stride, to, from, rows, columns, from_stride, 1);
}

/* Transpose rows into a strip. Lanes without a row get +0. */
static void fill_strip(float *strip, int64_t width, const float *from, int64_t stride, int64_t rows, int64_t columns) {
    if (rows < width) memset(strip, 0, (size_t)(columns * width) * sizeof(float));
    transpose_floats(strip, width, from, stride, rows, columns);
}
