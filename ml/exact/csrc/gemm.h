/* Bit-exact matmul of any shape. matmul.h gives some shapes to faster kernels.
 *
 * Summation order (blocked_sum in runtime/vm/instructions.py): k is cut into blocks of 256. Within a block,
 * s = fma(a_k, b_k, s) from +0, with k ascending. The blocks' sums are added in order. Lanes, registers and threads
 * divide the outputs, never k.
 *
 * The micro-kernel broadcasts elements of one operand, P, and loads vectors of the other, Q. Since
 * fma(a, b, s) = fma(b, a, s), either matrix may be Q: whichever is cheaper to pack and wastes fewer lanes.
 *
 * Blocking, as in BLIS:
 *   for each NC columns of Q
 *     for each KC values of k: pack Q into panels of NR columns
 *       for each MC rows of P: pack P into panels of MR rows
 *         for each panel of Q
 *           for each panel of P: the micro-kernel updates an MR x NR tile
 * An operand with little reuse is read in place instead of packed. gemm_threads.h has the entry points. */
enum {
    NR = LANES * NR_VECTORS, /* columns of a register tile; isa_*.c sets MR and NR_VECTORS */
    KC = 256,                /* fixed by the summation order: not a tuning parameter */
};

enum {
    PACK_MR = (MR + 3) / 4 * 4, /* the k stride of packed P */
    MC = 96 / MR * MR,          /* rows of P in a packed block, sized for the L2 cache */
    NC = 1024,                  /* columns of Q in a packed block, sized for the L3 cache */
};

enum {
    MIN_PANELS_TO_PACK = 10,     /* pack a row-major P if Q has at least this many panels */
    MAX_UNPACKED_K_STRIDE = 128, /* pack a transposed P above this stride, or if Q has over two panels */
    GEMM_SCRATCH = (NC + MC / MR * PACK_MR) * KC, /* floats for both packed blocks */
};

/* A strided matrix. Element (i, k) is data[i * row_stride + k * k_stride], for i < count. i is a row of P, or a column
 * of Q.
 *
 * A triangular operand (triangles.h) has its diagonal at k = diagonal + i; a masked output at j = diagonal + i.
 * `repeated_rows` copies of the last row follow the `count` rows, and the last `repeated_terms` values of k can be
 * skipped (repeats.h). */
struct operand {
    const float *data;
    int64_t count, row_stride, k_stride, triangle, diagonal, repeated_rows, repeated_terms;
};

#include "triangles.h"
#include "repeats.h"

/* The inner loop of all f32 micro-kernels: accumulate rows x vectors registers over one block of k. `right` is the
 * address of vector v of Q, and `left` the element of P in row i. Both are expressions in k. */
#define SUM_BLOCK(s, start, end, right, left) \
    lanes s[MR][NR_VECTORS]; \
    UNROLL \
    for (int i = 0; i < rows; i++) { \
        UNROLL \
        for (int v = 0; v < vectors; v++) s[i][v] = (lanes){0}; \
    } \
    UNROLL_TWICE \
    for (int64_t k = start; k < end; k++) { \
        lanes vector[NR_VECTORS]; \
        UNROLL \
        for (int v = 0; v < vectors; v++) vector[v] = load(right); \
        UNROLL \
        for (int i = 0; i < rows; i++) { \
            lanes factor = broadcast(left); \
            UNROLL \
            for (int v = 0; v < vectors; v++) s[i][v] = fused(factor, vector[v], s[i][v]); \
        } \
    }

/* clang-format off */
#define EACH_SUM UNROLL for (int i = 0; i < rows; i++) UNROLL for (int v = 0; v < vectors; v++)
/* clang-format on */

/* Make a tile's NaNs canonical. This runs only if the sum of its accumulators is NaN, which is rare. */
static __attribute__((noinline)) void make_canonical(float *to, int64_t to_stride, int rows, int vectors) {
    for (int i = 0; i < rows; i++)
        for (int v = 0; v < vectors; v++)
            store(to + i * to_stride + v * LANES, canonical_lanes(load(to + i * to_stride + v * LANES)));
}

/* The first block of k stores its sums, and later ones add theirs. The last block makes NaN canonical. */
#define STORE_TILE(s, to, to_stride, first, last) \
    if (!first) { \
        EACH_SUM s[i][v] = load(to + i * to_stride + v * LANES) + s[i][v]; \
    } \
    lanes nan_check[sizeof s[0] / sizeof(lanes)] = {{0}}; \
    EACH_SUM store(to + i * to_stride + v * LANES, s[i][v]); \
    EACH_SUM nan_check[v] = i == 0 ? s[i][v] : nan_check[v] + s[i][v]; \
    for (int v = 1; v < vectors; v++) nan_check[0] += nan_check[v]; \
    if (last && __builtin_expect(sign_mask(nan_check[0] != nan_check[0]) != 0, 0)) \
        make_canonical(to, to_stride, rows, vectors);

/* Prefetch n floats of each row. */
INLINE void prefetch_rows(const float *from, const int rows, int64_t row_stride, int64_t n) {
    for (int i = 0; i < rows; i++)
        for (int64_t j = 0; j < n; j += LINE_FLOATS) __builtin_prefetch(from + i * row_stride + j);
}

/* Whether a sum is -0. */
INLINE int has_negative_zero(const int rows, const int vectors, lanes s[MR][NR_VECTORS]) {
    lane_bits found = {0};
    EACH_SUM found |= (lane_bits)s[i][v] == INT32_MIN;
    return sign_mask(found) != 0;
}

/* Compute a tile over `depth` <= KC values of k.
 *
 * `skipped` counts the following values of k at which P is zero. If they could change a sum (triangles.h), this returns
 * 1 and writes nothing. */
INLINE int micro_kernel(const int rows, const int vectors, int64_t depth, int64_t skipped, const float *p,
                        const int64_t p_row_stride, const int64_t p_k_stride, const float *q, const int64_t q_k_stride,
                        float *to, int64_t to_stride, int first, int last) {
    for (int i = 0; i < rows; i++) __builtin_prefetch(to + i * to_stride, 1);
    SUM_BLOCK(s, 0, depth, q + k * q_k_stride + v * LANES, p[i * p_row_stride + k * p_k_stride])
    if (skipped > 0 && has_negative_zero(rows, vectors, s)) return 1;
    STORE_TILE(s, to, to_stride, first, last)
    return 0;
}

/* Specialize the micro-kernel for the tile's size and for the common strides. */
#define ROW_CASE(n) \
    case n: \
        if (p_row_stride == 1 && p_k_stride == PACK_MR && q_k_stride == NR) { \
            if (vectors == 1) \
                needs_skipped = micro_kernel(n, 1, depth, skipped, p, 1, PACK_MR, q, NR, to, to_stride, first, last); \
            else \
                needs_skipped = \
                    micro_kernel(n, NR_VECTORS, depth, skipped, p, 1, PACK_MR, q, NR, to, to_stride, first, last); \
        } else if (n == MR && vectors == NR_VECTORS && p_k_stride == 1 && q_k_stride == NR) { \
            needs_skipped = \
                micro_kernel(n, NR_VECTORS, depth, skipped, p, p_row_stride, 1, q, NR, to, to_stride, first, last); \
        } else { \
            if (vectors == 1) \
                needs_skipped = micro_kernel(n, 1, depth, skipped, p, p_row_stride, p_k_stride, q, q_k_stride, to, \
                                             to_stride, first, last); \
            else \
                needs_skipped = micro_kernel(n, NR_VECTORS, depth, skipped, p, p_row_stride, p_k_stride, q, \
                                             q_k_stride, to, to_stride, first, last); \
        } \
        break;

static __attribute__((noinline)) void dispatch_micro_kernel(int rows, int vectors, int64_t depth, int64_t skipped,
                                                            const float *p, int64_t p_row_stride, int64_t p_k_stride,
                                                            const float *q, int64_t q_k_stride, float *to,
                                                            int64_t to_stride, int first, int last) {
    int needs_skipped = 0;
    switch (rows) {
        ROW_CASE(1)
        ROW_CASE(2)
        ROW_CASE(3)
        ROW_CASE(4)
#if MR > 4
        ROW_CASE(5)
        ROW_CASE(6)
#endif
#if MR > 6
        ROW_CASE(7)
        ROW_CASE(8)
#endif
        default: break;
    }
    if (needs_skipped)
        dispatch_micro_kernel(rows, vectors, depth + skipped, 0, p, p_row_stride, p_k_stride, q, q_k_stride, to,
                              to_stride, first, last);
}

/* Pack `columns` x `depth` elements into one panel [k][column]. If k is contiguous, use 4 x 4 transposes. */
INLINE void pack_transposed(const int64_t panel_stride, float *panel, const float *q, int64_t columns, int64_t depth,
                            int64_t row_stride, int64_t k_stride) {
    int64_t j = 0, whole = k_stride == 1 ? depth - depth % 4 : 0;
    for (; j + 4 <= columns; j += 4) {
        const float *r0 = q + j * row_stride, *r1 = r0 + row_stride, *r2 = r1 + row_stride, *r3 = r2 + row_stride;
        for (int64_t k = 0; k < whole; k += 4) {
            quad a = *(const unaligned_quad *)(r0 + k), b = *(const unaligned_quad *)(r1 + k);
            quad c = *(const unaligned_quad *)(r2 + k), d = *(const unaligned_quad *)(r3 + k);
            quad ab_low = __builtin_shufflevector(a, b, 0, 4, 1, 5),
                 ab_high = __builtin_shufflevector(a, b, 2, 6, 3, 7);
            quad cd_low = __builtin_shufflevector(c, d, 0, 4, 1, 5),
                 cd_high = __builtin_shufflevector(c, d, 2, 6, 3, 7);
            float *to = panel + k * panel_stride + j;
            *(unaligned_quad *)to = __builtin_shufflevector(ab_low, cd_low, 0, 1, 4, 5);
            *(unaligned_quad *)(to + panel_stride) = __builtin_shufflevector(ab_low, cd_low, 2, 3, 6, 7);
            *(unaligned_quad *)(to + 2 * panel_stride) = __builtin_shufflevector(ab_high, cd_high, 0, 1, 4, 5);
            *(unaligned_quad *)(to + 3 * panel_stride) = __builtin_shufflevector(ab_high, cd_high, 2, 3, 6, 7);
        }
        for (int64_t k = whole; k < depth; k++)
            for (int i = 0; i < 4; i++) panel[k * panel_stride + j + i] = q[(j + i) * row_stride + k * k_stride];
    }
    for (; j < columns; j++)
        for (int64_t k = 0; k < depth; k++) panel[k * panel_stride + j] = q[j * row_stride + k * k_stride];
}

/* Copy with full vectors where possible: compilers expand memcpy into half-width moves. */
INLINE void copy_floats(float *to, const float *from, const int64_t n) {
    if (n % LANES != 0) memcpy(to, from, (size_t)n * sizeof(float));
    else
        for (int64_t i = 0; i < n; i += LANES) store(to + i, load(from + i));
}

/* Copy a short row. The branches are the same for row after row. */
INLINE void copy_few(float *to, const float *from, int64_t n) {
    for (; n >= 8; n -= 8, to += 8, from += 8) memcpy(to, from, 8 * sizeof(float));
    if (n & 4) memcpy(to, from, 4 * sizeof(float)), to += 4, from += 4;
    if (n & 2) memcpy(to, from, 2 * sizeof(float)), to += 2, from += 2;
    if (n & 1) *to = *from;
}

/* Pack `count` columns into panels [k][column] of `width` columns each. A panel_stride above `width` allows copies of
 * whole vectors; the extra columns are never read. If columns are contiguous, K_STEP values of k are packed for all
 * panels at a time, so that reads are sequential. */
INLINE void pack_panels(const int64_t width, const int64_t panel_stride, float *to, const float *q, int64_t count,
                        int64_t depth, int64_t row_stride, int64_t k_stride) {
    enum { K_STEP = 8 };
    int64_t whole = count < panel_stride ? 0 : (count - panel_stride) / width * width + width;
    if (row_stride != 1) {
        for (int64_t j = 0; j < count; j += width)
            pack_transposed(panel_stride, to + j / width * panel_stride * depth, q + j * row_stride,
                            j < whole           ? panel_stride
                            : count - j < width ? count - j
                                                : width,
                            depth, row_stride, k_stride);
        return;
    }
    for (int64_t start = 0; start < depth; start += K_STEP) {
        int64_t end = depth - start < K_STEP ? depth : start + K_STEP;
        for (int64_t j = 0; j < whole; j += width) {
            float *panel = to + j / width * panel_stride * depth;
            UNROLL
            for (int step = 0; step < K_STEP; step++) {
                if (start + step >= end) break;
                const float *from = q + (start + step) * k_stride + j;
                __builtin_prefetch(from + K_STEP * k_stride);
                copy_floats(panel + (start + step) * panel_stride, from, panel_stride);
            }
        }
        for (int64_t j = whole; j < count; j++)
            for (int64_t k = start; k < end; k++)
                to[j / width * panel_stride * depth + k * panel_stride + j % width] = q[k * k_stride + j];
    }
}

/* Pack Q, and pad its last panel with +0. */
static void pack_q(const void *from, int64_t first, int64_t count, int64_t k, int64_t depth, float *to) {
    const struct operand *q = from;
    if (count % NR != 0) memset(to + count / NR * NR * depth, 0, (size_t)(depth * NR) * sizeof(float));
    pack_panels(NR, NR, to, q->data + first * q->row_stride + k * q->k_stride, count, depth, q->row_stride,
                q->k_stride);
}

/* The source of Q. `pack` packs columns [first, first + count) for k in [start, start + depth). If `data` is set, the
 * columns are contiguous there, and can also be read in place. */
struct panel_source {
    const void *from;
    void (*pack)(const void *from, int64_t first, int64_t count, int64_t start, int64_t depth, float *to);
    int64_t count;
    const float *data;
    int64_t k_stride;
};

/* Output (i, j) is data[i * row_stride + j % image_columns * column_stride + j / image_columns * image_stride]. A
 * matmul's output is a single image. */
struct output_view {
    float *data;
    int64_t row_stride, column_stride, image_columns, image_stride;
};

/* Update a partial or non-contiguous tile through a buffer. Column c is at offset[c] in `out`. */
static void scattered_tile(int rows, int64_t columns, int64_t depth, int64_t skipped, struct operand p, const float *q,
                           int64_t q_k_stride, float *out, int64_t out_stride, const int64_t *offset, int first,
                           int last) {
    float sums[MR * NR] __attribute__((aligned(64)));
    if (!first)
        for (int i = 0; i < rows; i++)
            for (int64_t c = 0; c < columns; c++) sums[i * NR + c] = out[i * out_stride + offset[c]];
    dispatch_micro_kernel(rows, columns <= LANES ? 1 : NR_VECTORS, depth, skipped, p.data, p.row_stride, p.k_stride, q,
                          q_k_stride, sums, NR, first, last);
    for (int i = 0; i < rows; i++)
        for (int64_t c = 0; c < columns; c++) out[i * out_stride + offset[c]] = sums[i * NR + c];
}

INLINE int64_t clamp(int64_t low, int64_t x, int64_t high) { return x < low ? low : x > high ? high : x; }

/* How many terms must be summed of the block that starts at k (repeats.h). */
INLINE int64_t count_block_terms(int64_t k, int64_t inner, int64_t repeated_terms) {
    int64_t depth = min_i64(inner - k, KC);
    return repeated_terms > 0 ? clamp(1, inner - repeated_terms - k, depth) : depth;
}

/* Multiply a block of P by one panel of Q, into columns [j, j + columns) of the output. */
static void multiply_panel(struct operand p, int64_t tile_stride, int64_t columns, int64_t depth, const float *q,
                           int64_t q_k_stride, struct output_view out, int64_t j, int first, int last) {
    int64_t image_column = j % out.image_columns, offset[NR];
    int vectors = columns <= LANES ? 1 : NR_VECTORS;
    float *corner = out.data + image_column * out.column_stride + j / out.image_columns * out.image_stride;
    int is_contiguous =
        out.column_stride == 1 && columns == vectors * LANES && image_column + columns <= out.image_columns;
    for (int64_t c = 0; c < columns && !is_contiguous; c++)
        offset[c] = (j + c) % out.image_columns * out.column_stride + (j + c) / out.image_columns * out.image_stride;
    for (int64_t i = 0; i < p.count; i += MR, p.data += tile_stride) {
        int rows = p.count - i < MR ? (int)(p.count - i) : MR;
        if (p.triangle == MASKED && j >= p.diagonal + i + rows) continue;
        int64_t begin = p.triangle == UPPER ? clamp(0, p.diagonal + i, depth) : 0;
        int64_t end = p.triangle == LOWER ? clamp(0, p.diagonal + i + rows, depth) : depth;
        struct operand from = {p.data + begin * p.k_stride, rows, p.row_stride, p.k_stride};
        const float *right = q + begin * q_k_stride;
        if (is_contiguous)
            dispatch_micro_kernel(rows, vectors, end - begin, depth - end, from.data, p.row_stride, p.k_stride, right,
                                  q_k_stride, corner + i * out.row_stride, out.row_stride, first, last);
        else
            scattered_tile(rows, columns, end - begin, depth - end, from, right, q_k_stride,
                           out.data + i * out.row_stride, out.row_stride, offset, first, last);
    }
}

/* Some whole blocks of k, `terms`, of P times Q. If `shared_p` or `shared_q` is set, it has that operand's terms packed
 * already, as [block of k][panel][k][row or column]. */
struct gemm {
    struct operand p;
    struct panel_source q;
    struct output_view out;
    int64_t inner;
    struct range terms;
    float *shared_p, *shared_q;
};

INLINE int reads_p_in_place(const struct gemm *g) {
    if (g->p.k_stride == 1) return g->q.count < MIN_PANELS_TO_PACK * NR;
    return g->p.k_stride <= MAX_UNPACKED_K_STRIDE && g->q.count <= 2 * NR;
}

INLINE int reads_q_in_place(const struct gemm *g) { return g->q.data != NULL && g->p.count <= 4 * MR; }

/* The shared panel that begins at a row or column, in the block of `depth` terms that begins at k. */
INLINE float *shared_p_at(const struct gemm *g, int64_t row, int64_t k, int64_t depth) {
    return g->shared_p + ((k - g->terms.first) * ceil_div(g->p.count, MR) + row / MR * depth) * PACK_MR;
}
INLINE float *shared_q_at(const struct gemm *g, int64_t column, int64_t k, int64_t depth) {
    return g->shared_q + ((k - g->terms.first) * ceil_div(g->q.count, NR) + column / NR * depth) * NR;
}

static void pack_p(const struct operand *p, struct range rows, int64_t k, int64_t depth, float *to) {
    const float *from = p->data + rows.first * p->row_stride + k * p->k_stride;
    pack_panels(MR, PACK_MR, to, from, length_of(rows), depth, p->row_stride, p->k_stride);
}

/* A block of P as the micro-kernel reads it: in place, in the shared panels, or else packed into `room`. */
INLINE struct operand prepare_p(const struct gemm *g, struct range rows, int64_t k, int64_t depth, float *room) {
    const struct operand *p = &g->p;
    int64_t diagonal = rows.first - (p->triangle == MASKED ? 0 : k);
    struct operand block = {room, length_of(rows), 1, PACK_MR, p->triangle, diagonal};
    if (reads_p_in_place(g)) {
        block.data = p->data + rows.first * p->row_stride + k * p->k_stride;
        block.row_stride = p->row_stride;
        block.k_stride = p->k_stride;
    } else if (g->shared_p != NULL) {
        block.data = shared_p_at(g, rows.first, k, depth);
    } else {
        pack_p(p, rows, k, depth, room);
    }
    return block;
}

/* Update some rows and columns of the output, which begin at a panel: the outer loops of the blocking. */
static void multiply_blocks(const struct gemm *g, struct range rows, struct range columns, float *scratch) {
    struct panel_source q = g->q;
    for (int64_t jc = columns.first; jc < columns.last; jc += NC) {
        int64_t end = min_i64(jc + NC, columns.last);
        int64_t first_packed = jc;
        if (reads_q_in_place(g)) first_packed = end % LANES == 0 ? end : end - end % NR;
        for (int64_t k = g->terms.first; k < g->terms.last || k == 0; k += KC) {
            int64_t depth = count_block_terms(k, g->inner, g->p.repeated_terms);
            int64_t tile_stride = reads_p_in_place(g) ? MR * g->p.row_stride : PACK_MR * depth;
            int first = k == 0, last = k + KC >= g->inner;
            float *panels = scratch;
            if (g->shared_q != NULL) panels = shared_q_at(g, jc, k, depth);
            else if (first_packed < end) q.pack(q.from, first_packed, end - first_packed, k, depth, panels);
            for (int64_t ic = rows.first; ic < rows.last; ic += MC) {
                struct range block_rows = {ic, min_i64(ic + MC, rows.last)};
                struct operand block = prepare_p(g, block_rows, k, depth, scratch + NC * KC);
                struct output_view to = g->out;
                to.data += ic * to.row_stride;
                for (int64_t j = jc; j < end; j += NR) {
                    int is_packed = j >= first_packed;
                    const float *panel = is_packed ? panels + (j - first_packed) * depth : q.data + j + k * q.k_stride;
                    multiply_panel(block, tile_stride, min_i64(end - j, NR), depth, panel, is_packed ? NR : q.k_stride,
                                   to, j, first, last);
                }
            }
        }
    }
}
