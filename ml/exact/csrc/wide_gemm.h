/* Matmul for many rows of A, as in a linear layer. B may be bfloat16.
 *
 * Summation order: that of gemm.h.
 *
 * Blocking: a chunk of packed B stays in the L2 cache, while A and the output pass by in the order of their rows.
 *   for each chunk of columns
 *     for each pass of up to WIDE_DEPTH values of k: pack B into panels of WIDE_NR columns
 *       for each strip of MR rows of A, read in place if k is contiguous
 *         for each panel, and each block of k: the micro-kernel updates an MR x WIDE_NR tile
 * If A is larger than the output, a pass covers several chunks, so that A is read from memory fewer times. While a
 * strip is multiplied, the next is prefetched.
 *
 * Each element of B is packed once. If B has enough panels, each thread takes chunks of its own. Otherwise the threads
 * pack B together, and then take rows. */
enum {
    WIDE_NR = LANES * WIDE_VECTORS, /* columns of a register tile; isa_*.c sets WIDE_VECTORS */
    WIDE_DEPTH = 3 * KC,
    CHUNK_FLOATS = (LANES == 16 ? 144 : 54) * 1024, /* L2 has about 1 MiB with AVX-512, but may have 256 KiB without */
    COPIED_ROWS = 48,                         /* rows of A that are copied together, a multiple of MR and of LANES */
    COPIED_STRIDE = WIDE_DEPTH + LINE_FLOATS, /* the extra line spreads copied rows over the cache's sets */
};
_Static_assert(CHUNK_FLOATS + COPIED_ROWS * COPIED_STRIDE <= GEMM_SCRATCH, "the scratch holds a chunk and copied rows");

/* Compute a tile over `depth` <= KC values of k, and prefetch as many floats at `ahead`. */
INLINE void wide_micro_kernel(const int vectors, int64_t depth, const float *a, int64_t a_stride, const float *panel,
                              const float *ahead, float *to, int64_t to_stride, int first, int last) {
    enum { rows = MR, TERMS_AHEAD = 8 };
    lanes s[MR][WIDE_VECTORS];
    EACH_SUM s[i][v] = (lanes){0};
    UNROLL_FOUR_TIMES
    for (int64_t k = 0; k < depth; k++, panel += WIDE_NR) {
        /* The hardware's prefetcher keeps up with one cache line for each term. */
        if (WIDE_NR / LINE_FLOATS > 1) prefetch_rows(panel + TERMS_AHEAD * WIDE_NR, 1, 0, vectors * LANES);
        __builtin_prefetch(ahead + k, 0, 2);
        lanes right[WIDE_VECTORS];
        UNROLL
        for (int v = 0; v < vectors; v++) right[v] = load(panel + v * LANES);
        EACH_SUM s[i][v] = fused(broadcast(a[i * a_stride + k]), right[v], s[i][v]);
    }
    STORE_TILE(s, to, to_stride, first, last)
}

/* Some columns and some values of k of a matmul, with that part of B in panels. */
struct wide_block {
    const struct matmul *matmul;
    struct range columns, terms;
    float *panels;
};

/* Update a tile of whole vectors with all terms of a block. */
static __attribute__((noinline)) void wide_tile(const struct wide_block *block, int vectors, const float *a,
                                                int64_t a_stride, const float *panel, const float *ahead, float *to,
                                                int64_t to_stride) {
    prefetch_rows(to, MR, to_stride, WIDE_NR);
    for (int64_t k = block->terms.first; k < block->terms.last; k += KC, a += KC, ahead += KC, panel += KC * WIDE_NR) {
        int64_t depth = min_i64(block->terms.last - k, KC);
        int first = k == 0, last = k + depth == block->matmul->inner;
        if (vectors == 1) wide_micro_kernel(1, depth, a, a_stride, panel, ahead, to, to_stride, first, last);
        else if (WIDE_VECTORS > 2 && vectors == 2)
            wide_micro_kernel(2, depth, a, a_stride, panel, ahead, to, to_stride, first, last);
        else wide_micro_kernel(WIDE_VECTORS, depth, a, a_stride, panel, ahead, to, to_stride, first, last);
    }
}

/* Multiply the MR rows at `a` by a block, into the output from `row` on. A partial tile goes through a buffer. */
static void multiply_strip(const struct wide_block *block, const float *a, int64_t a_stride, int64_t row) {
    const struct matmul *m = block->matmul;
    int64_t rows = min_i64(m->a.count - row, MR);
    for (int64_t j = 0; j < length_of(block->columns); j += WIDE_NR) {
        int64_t columns = min_i64(length_of(block->columns) - j, WIDE_NR);
        int vectors = (int)ceil_div(columns, LANES);
        const float *panel = block->panels + j * length_of(block->terms);
        float *out = m->out + row * m->out_stride + block->columns.first + j;
        const float *ahead = a + (MR + j / WIDE_NR % MR) * a_stride; /* each tile prefetches one row */
        if (rows == MR && columns % LANES == 0) {
            wide_tile(block, vectors, a, a_stride, panel, ahead, out, m->out_stride);
            continue;
        }
        float sums[MR * WIDE_NR] __attribute__((aligned(64)));
        if (block->terms.first > 0) {
            memset(sums, 0, sizeof sums);
            for (int64_t i = 0; i < rows; i++) copy_few(sums + i * WIDE_NR, out + i * m->out_stride, columns);
        }
        wide_tile(block, vectors, a, a_stride, panel, ahead, sums, WIDE_NR);
        for (int64_t i = 0; i < rows; i++) copy_few(out + i * m->out_stride, sums + i * WIDE_NR, columns);
    }
}

/* Copy `count` rows of A, and pad them with +0 to whole strips. The copy is one panel of A's transpose. */
static void copy_rows(const struct wide_block *block, int64_t row, int64_t count, float *to) {
    struct operand a = block->matmul->a;
    const float *from = a.data + row * a.row_stride + block->terms.first * a.k_stride;
    int64_t depth = length_of(block->terms);
    struct stored_matrix transposed = {(const char *)from, depth, count, a.k_stride * F32_BYTES,
                                       a.row_stride * F32_BYTES};
    pack_stored(F32_BYTES, (struct panels){to, COPIED_STRIDE}, transposed);
    for (int64_t i = count; i % MR != 0; i++) memset(to + i * COPIED_STRIDE, 0, (size_t)depth * sizeof(float));
}

/* Multiply some strips of A by a block. */
static void multiply_strips(const struct wide_block *block, struct range rows, float *scratch) {
    const struct matmul *m = block->matmul;
    int64_t row = rows.first;
    for (; m->a.k_stride == 1 && row + MR <= rows.last; row += MR)
        multiply_strip(block, m->a.data + row * m->a.row_stride + block->terms.first, m->a.row_stride, row);
    float *copy = scratch + CHUNK_FLOATS;
    for (; row < rows.last; row += COPIED_ROWS) {
        int64_t count = min_i64(rows.last - row, COPIED_ROWS);
        copy_rows(block, row, count, copy);
        for (int64_t i = 0; i < count; i += MR) multiply_strip(block, copy + i * COPIED_STRIDE, COPIED_STRIDE, row + i);
    }
    if (rows.last == m->a.count && block->terms.last == m->inner) repeat_last_row(m, block->columns);
}

static void pack_block(const struct wide_block *block) {
    const struct matmul *m = block->matmul;
    int size = m->b_bf16 != NULL ? BF16_BYTES : F32_BYTES;
    const char *data = m->b_bf16 != NULL ? m->b_bf16 : (const char *)m->b.data;
    data += (block->columns.first * m->b.row_stride + block->terms.first * m->b.k_stride) * size;
    struct stored_matrix b = {data, length_of(block->columns), length_of(block->terms), m->b.row_stride * size,
                              m->b.k_stride * size};
    struct panels to = {block->panels, WIDE_NR};
    if (size == BF16_BYTES) pack_stored(BF16_BYTES, to, b);
    else pack_stored(F32_BYTES, to, b);
}

/* The values of k in a pass. Shorter passes allow wider chunks, so a sum that needs several gets short ones. */
INLINE int64_t pass_depth(int64_t inner) { return inner <= WIDE_DEPTH ? inner : 2 * KC; }

INLINE int64_t count_panels(const struct matmul *m) { return ceil_div(m->b.count, WIDE_NR); }

INLINE int count_chunks(const struct matmul *m, int64_t columns) {
    return (int)ceil_div(ceil_div(columns, WIDE_NR), CHUNK_FLOATS / WIDE_NR / pass_depth(m->inner));
}

/* Compute some columns of a `struct matmul`. */
static void multiply_chunks(const void *matmul, int part, int parts, float *scratch) {
    const struct matmul *m = matmul;
    struct range columns = partition_by(WIDE_NR, m->b.count, part, parts);
    int chunks = count_chunks(m, length_of(columns));
    for (int64_t k = 0; k < m->inner; k += pass_depth(m->inner))
        for (int chunk = 0; chunk < chunks; chunk++) {
            struct range within = partition_by(WIDE_NR, length_of(columns), chunk, chunks);
            struct range own = {columns.first + within.first, columns.first + within.last};
            struct wide_block block = {m, own, {k, min_i64(k + pass_depth(m->inner), m->inner)}, scratch};
            pack_block(&block);
            multiply_strips(&block, (struct range){0, m->a.count}, scratch);
        }
}

/* -- Threads that share packed B. A shared block has all columns and several passes: [pass][panel][k][column]. */

/* Some columns of the pass that starts at k. */
static struct wide_block cut_shared(const struct wide_block *shared, struct range columns, int64_t k) {
    const struct matmul *m = shared->matmul;
    int64_t depth = min_i64(shared->terms.last - k, pass_depth(m->inner));
    float *pass = shared->panels + (k - shared->terms.first) * count_panels(m) * WIDE_NR;
    return (struct wide_block){m, columns, {k, k + depth}, pass + columns.first * depth};
}

/* Pack one panel of one pass. */
static void pack_shared(const void *context, int part, int parts, float *scratch) {
    const struct wide_block *shared = context;
    const struct matmul *m = shared->matmul;
    int panels = (int)count_panels(m);
    struct range columns = partition_by(WIDE_NR, m->b.count, part % panels, panels);
    struct wide_block block = cut_shared(shared, columns, shared->terms.first + part / panels * pass_depth(m->inner));
    pack_block(&block);
}

/* Multiply some rows by one chunk. Consecutive parts have the same chunk, which a thread then finds in its cache. */
static void multiply_shared(const void *context, int part, int parts, float *scratch) {
    const struct wide_block *shared = context;
    const struct matmul *m = shared->matmul;
    int chunks = count_chunks(m, m->b.count);
    int row_parts = parts / chunks;
    struct range columns = partition_by(WIDE_NR, m->b.count, part / row_parts, chunks);
    struct range rows = partition_by(MR, m->a.count, part % row_parts, row_parts);
    for (int64_t k = shared->terms.first; k < shared->terms.last; k += pass_depth(m->inner)) {
        struct wide_block block = cut_shared(shared, columns, k);
        multiply_strips(&block, rows, scratch);
    }
}

static void wide_gemm(const struct matmul *m, struct solvent_team team) {
    int64_t panels = count_panels(m), strips = ceil_div(m->a.count, MR);
    int chunks = count_chunks(m, m->b.count);
    int64_t shared_passes = (int64_t)team.threads * SHARED_FLOATS / (panels * WIDE_NR * pass_depth(m->inner));
    if (chunks >= team.parts || panels >= strips || shared_passes == 0) {
        /* Each part reads all of A, and each pass all of the part's output. */
        int64_t parts = chunks > team.parts && m->inner <= m->b.count ? chunks : team.parts;
        solvent_team_run(team, multiply_chunks, m, (int)min_i64(ceil_div(parts, team.threads) * team.threads, panels));
        return;
    }
    int64_t depth = shared_passes * pass_depth(m->inner);
    int row_parts = (int)min_i64(ceil_div(2 * team.parts, chunks), strips);
    for (int64_t k = 0; k < m->inner; k += depth) {
        struct wide_block shared = {m, {0, m->b.count}, {k, min_i64(k + depth, m->inner)}, team.shared};
        solvent_team_run(team, pack_shared, &shared,
                         (int)(panels * ceil_div(length_of(shared.terms), pass_depth(m->inner))));
        solvent_team_run(team, multiply_shared, &shared, chunks * row_parts);
    }
}
