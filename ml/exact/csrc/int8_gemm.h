/* Block-scaled int8 matmul.
 *
 * Summation order (runtime/vm/operators_int8.py): from +0, for each group of 128 terms in order, sum = fma(integer dot
 * product, scale_a * scale_b, sum). The dot products are exact, so their own order is free.
 *
 * Blocking: a block of B, of about INT8_BLOCK_BYTES and at most INT8_KC terms, is unpacked once and multiplied by each
 * panel of A. Lanes run over rows of B, and words of A are broadcast.
 *
 * Threads unpack a block together, and then take panels of A. If B has many blocks, or A few panels, each thread takes
 * blocks of its own instead.
 *
 * The including file sets:
 *   INT8_TERMS               terms in a 32-bit word: 4 bytes, 2 int16, or 1 float (exact, as sums stay below 2^24)
 *   INT8_DOT(sum, a, b)      sum plus the products of the terms in each lane; not needed for floats
 *   INT8_DOT_LANE            optional: INT8_DOT with lane i of a, for a tile of LANES rows
 *   INT8_UNSIGNED            if INT8_DOT takes b as unsigned: it gets b + 128, and sums start at -128 times a's sum
 *   INT8_ROWS, INT8_VECTORS  the register tile */

enum {
    TILE_COLUMNS = INT8_VECTORS * LANES,
    TILE_PANELS = TILE_COLUMNS / PANEL,
};
enum {
    UNPACKED_GROUP = (INT8_GROUP / INT8_TERMS + 1) * PANEL, /* words in a panel's group, with its initial sums */
    INT8_KC = 2048,                                         /* the most terms that are unpacked at a time */
    INT8_BLOCK_BYTES = (1 << 21) / INT8_TERMS,              /* slower dot products can afford the L3 cache */
};

INLINE lane_bits add_products(lane_bits sum, lane_bits a, lane_bits b) {
#if INT8_TERMS > 1
    return INT8_DOT(sum, a, b);
#elif defined(SOLVENT_FUSED)
    return (lane_bits)fused((lanes)a, (lanes)b, (lanes)sum);
#else
    return (lane_bits)((lanes)a * (lanes)b + (lanes)sum);
#endif
}

/* Four terms of each lane as 4 / INT8_TERMS words, PANEL apart. Their order does not matter, as both operands have the
 * same. */
INLINE void unpack_terms(lane_bits x, float *to) {
#if INT8_TERMS == 4
    store(to, (lanes)x);
#elif INT8_TERMS == 2
    typedef int16_t shorts __attribute__((vector_size(LANES * 4)));
    store(to, (lanes)((shorts)((lane_words)x << 8) >> 8));
    store(to + PANEL, (lanes)((shorts)x >> 8));
#else
    UNROLL
    for (int i = 0; i < 4; i++)
        store(to + i * PANEL, __builtin_convertvector((lane_bits)((lane_words)x << 8 * i) >> 24, lanes));
#endif
}

/* Unpack `depth` terms of a panel, group by group. */
INLINE void unpack_panel(const int is_b, const float *words, int64_t depth, float *to) {
    for (int64_t start = 0; start < depth; start += INT8_GROUP, to += UNPACKED_GROUP) {
        lane_bits excess[PANEL / LANES] = {{0}};
        for (int64_t k = 0; k < min_i64(INT8_GROUP, depth - start); k += 4, words += PANEL) {
            UNROLL
            for (int v = 0; v < PANEL / LANES; v++) {
                lane_bits x = (lane_bits)load(words + v * LANES);
#if defined(INT8_UNSIGNED)
                lane_bits bias = (lane_bits)((lane_words){0} + 0x80808080u);
                if (is_b) x ^= bias;
                else excess[v] = add_products(excess[v], x, bias);
#endif
                unpack_terms(x, to + (1 + k / INT8_TERMS) * PANEL + v * LANES);
            }
        }
        for (int v = 0; v < PANEL / LANES; v++) store(to + v * LANES, (lanes)-excess[v]);
    }
}

/* clang-format off */
#define EACH_DOT UNROLL for (int i = 0; i < INT8_ROWS; i++) UNROLL for (int v = 0; v < INT8_VECTORS; v++)
/* clang-format on */

/* An operand's unpacked words and its scales, each with its stride between panels. */
struct unpacked {
    const float *words, *scales;
    int64_t words_stride, scales_stride;
};

/* The offset of a tile's vector v, given the stride between panels. */
INLINE int64_t vector_at(int v, int64_t stride) { return v * LANES / PANEL * stride + v * LANES % PANEL; }

/* The micro-kernel: add one group to the sums of INT8_ROWS rows. */
INLINE void add_group(struct unpacked a, struct unpacked b, int64_t words, float *sums) {
    lane_bits s[INT8_ROWS][INT8_VECTORS];
#if defined(INT8_UNSIGNED)
    EACH_DOT s[i][v] = (lane_bits){0} + ((const int32_t *)a.words)[i];
#else
    EACH_DOT s[i][v] = (lane_bits){0};
#endif
    UNROLL_TWICE
    for (int64_t k = PANEL; k <= words * PANEL; k += PANEL) {
        lane_bits right[INT8_VECTORS];
        UNROLL
        for (int v = 0; v < INT8_VECTORS; v++) right[v] = (lane_bits)load(b.words + k + vector_at(v, b.words_stride));
        EACH_DOT {
#if defined(INT8_DOT_LANE)
            s[i][v] = INT8_DOT_LANE(s[i][v], load(a.words + k), i, right[v]);
#else
            s[i][v] = add_products(s[i][v], (lane_bits){0} + ((const int32_t *)a.words)[k + i], right[v]);
#endif
        }
    }
    EACH_DOT {
        lanes dot = INT8_TERMS == 1 ? (lanes)s[i][v] : __builtin_convertvector(s[i][v], lanes);
        lanes scale = a.scales[i] * load(b.scales + vector_at(v, b.scales_stride));
        float *sum = sums + i * TILE_COLUMNS + v * LANES;
        store(sum, fused(dot, scale, load(sum)));
    }
}

/* Multiply a panel of A by TILE_PANELS of B over `depth` terms. The sums continue from `out`, unless `first` is set. */
static __attribute__((noinline)) void multiply_panels(struct unpacked a, struct unpacked b, int64_t depth, int first,
                                                      float *out, int64_t out_stride, int64_t rows, int64_t columns) {
    float sums[PANEL * TILE_COLUMNS] __attribute__((aligned(64)));
    for (int i = 0; i < PANEL * TILE_COLUMNS; i += LANES) store(sums + i, (lanes){0});
    for (int64_t i = 0; i < rows; i++) {
        float *row = out + i * out_stride;
        for (int c = 0; c <= TILE_COLUMNS; c += PANEL) __builtin_prefetch(row + TILE_COLUMNS + c, 1, 2);
        if (first) continue;
        if (columns < TILE_COLUMNS) memcpy(sums + i * TILE_COLUMNS, row, (size_t)columns * sizeof(float));
        else
            for (int c = 0; c < TILE_COLUMNS; c += LANES) store(sums + i * TILE_COLUMNS + c, load(row + c));
    }
    for (int64_t k = 0; k < depth; k += INT8_GROUP) {
        for (int64_t i = 0; i < rows; i += INT8_ROWS) {
            struct unpacked a_rows = {a.words + i, a.scales + i, 0, 0};
            add_group(a_rows, b, min_i64(INT8_GROUP, depth - k) / INT8_TERMS, sums + i * TILE_COLUMNS);
        }
        a.words += UNPACKED_GROUP, b.words += UNPACKED_GROUP, a.scales += PANEL, b.scales += PANEL;
    }
    for (int64_t i = 0; i < rows; i++) {
        float *sum = sums + i * TILE_COLUMNS, *row = out + i * out_stride;
        if (columns < TILE_COLUMNS)
            for (int64_t c = 0; c < columns; c++) row[c] = canonical(sum[c]);
        else
            for (int c = 0; c < TILE_COLUMNS; c += LANES) store(row + c, canonical_lanes(load(sum + c)));
    }
}

/* Some panels and terms of B, unpacked into `words` with `stride` words for each panel. */
struct int8_block {
    const struct solvent_instruction *in;
    struct range panels, terms;
    int64_t stride;
    float *words;
};

static void unpack_block(const void *context, int part, int parts, float *scratch) {
    const struct int8_block *block = context;
    const float *b_words = block->in->in[3];
    int64_t inner = block->in->size[2];
    struct range assigned = partition(length_of(block->panels), part, parts);
    for (int64_t q = assigned.first; q < assigned.last; q++) {
        const float *from = b_words + ((block->panels.first + q) * inner + block->terms.first) * 4;
        unpack_panel(1, from, length_of(block->terms), block->words + q * block->stride);
    }
}

/* Multiply some panels of A by a block. Each is unpacked into the first `stride` floats of the scratch. */
static void multiply_by_block(const void *context, int part, int parts, float *scratch) {
    const struct int8_block *block = context;
    const struct solvent_instruction *in = block->in;
    const float *a_scales = in->in[0], *a_words = in->in[1], *b_scales = in->in[2];
    int64_t m = in->size[0], n = in->size[1], inner = in->size[2];
    int64_t k = block->terms.first, depth = length_of(block->terms);
    int64_t group = k / INT8_GROUP, groups = ceil_div(inner, INT8_GROUP);
    struct range assigned = partition(ceil_div(m, PANEL), part, parts);
    for (int64_t p = assigned.first; p < assigned.last; p++) {
        unpack_panel(0, a_words + (p * inner + k) * 4, depth, scratch);
        struct unpacked a = {scratch, a_scales + (p * groups + group) * PANEL, 0, 0};
        for (int64_t q = block->panels.first; q < block->panels.last; q += TILE_PANELS) {
            int64_t has_next = q + 1 < block->panels.last; /* or else a tile of two panels repeats this one */
            struct unpacked b = {block->words + (q - block->panels.first) * block->stride,
                                 b_scales + (q * groups + group) * PANEL, has_next * block->stride,
                                 has_next * groups * PANEL};
            multiply_panels(a, b, depth, k == 0, (float *)in->out[0] + (p * n + q) * PANEL, n,
                            min_i64(PANEL, m - p * PANEL), min_i64(TILE_COLUMNS, n - q * PANEL));
        }
    }
}

/* The groups of terms in a block. */
INLINE int64_t count_block_groups(int64_t inner) {
    return ceil_div(ceil_div(inner, INT8_GROUP), ceil_div(inner, INT8_KC));
}

INLINE int64_t count_block_panels(int64_t inner) {
    int64_t tile_bytes = count_block_groups(inner) * UNPACKED_GROUP * TILE_PANELS * (int64_t)sizeof(float);
    return ceil_div(INT8_BLOCK_BYTES, tile_bytes) * TILE_PANELS;
}

/* Multiply A by some panels of B. The block lies in the calling thread's scratch, after its panel of A. */
static void multiply_int8_blocks(const struct solvent_instruction *in, struct range panels, struct solvent_team team) {
    int64_t inner = in->size[2];
    int64_t width = count_block_panels(inner);
    int64_t depth = count_block_groups(inner) * INT8_GROUP;
    int64_t stride = count_block_groups(inner) * UNPACKED_GROUP;
    for (int64_t q = panels.first; q < panels.last; q += width) {
        int64_t count = min_i64(panels.last - q, width);
        for (int64_t k = 0; k < inner; k += depth) {
            struct int8_block block = {
                in, {q, q + count}, {k, min_i64(k + depth, inner)}, stride, team.scratch + stride};
            run_units(team_for_packing(team, count * stride), unpack_block, &block, count);
            run_units(team, multiply_by_block, &block, ceil_div(in->size[0], PANEL));
        }
    }
}

static void multiply_own_blocks(const void *instruction, int part, int parts, float *scratch) {
    const struct solvent_instruction *in = instruction;
    multiply_int8_blocks(in, partition_by(TILE_PANELS, ceil_div(in->size[1], PANEL), part, parts), alone(scratch));
}

/* size: m, n, padded k. */
static void matmul_int8(const struct solvent_instruction *in, struct solvent_team team) {
    int64_t a_panels = ceil_div(in->size[0], PANEL), b_panels = ceil_div(in->size[1], PANEL);
    int64_t tiles = ceil_div(b_panels, TILE_PANELS);
    int has_many_blocks = b_panels >= team.parts * count_block_panels(in->size[2]);
    if (has_many_blocks || a_panels < min_i64(team.parts, tiles)) run_units(team, multiply_own_blocks, in, tiles);
    else multiply_int8_blocks(in, (struct range){0, b_panels}, team);
}
