/* quantize_int8: rotate, scale, round and pack in one pass over the input.
 *
 * Summation order (runtime/vm/operators_int8.py): Walsh-Hadamard butterflies at distances 1, 2, ..., 32.
 *
 * Blocking: one group of a panel is staged as floats, [k][row]. Lanes run over rows, so every butterfly works on whole
 * vectors. The first three rounds run during staging, and the last three in place. */

enum {
    NEAR_TERMS = 8,                           /* terms that the first three rounds mix */
    FAR_TERMS = ROTATION / NEAR_TERMS,        /* terms that the last three rounds mix */
    STRIP = 16,                               /* panels of a transposed input staged together, for long reads */
    STAGED_STRIDE = (INT8_GROUP + 1) * PANEL, /* floats between staged panels */
};

INLINE void butterflies(const int count, lanes *x) {
    UNROLL
    for (int distance = 1; distance < count; distance *= 2) {
        UNROLL
        for (int i = 0; i < count; i++) {
            if (i & distance) continue;
            lanes a = x[i], b = x[i + distance];
            x[i] = a + b, x[i + distance] = a - b;
        }
    }
}

/* Negate and mix terms k to k + 7, and stage them. */
INLINE void stage_terms(lanes x[NEAR_TERMS], const float *signs, float *to) {
    UNROLL
    for (int i = 0; i < NEAR_TERMS; i++) x[i] = (lanes)((lane_bits)x[i] ^ (lane_bits)broadcast(signs[i]));
    butterflies(NEAR_TERMS, x);
    UNROLL
    for (int i = 0; i < NEAR_TERMS; i++) store(to + i * PANEL, x[i]);
}

/* Shuffles within each four lanes. */
#define FOUR_AT(n, a, b, c, d) n + a, n + b, n + LANES + c, n + LANES + d
#define PAIRS_AT(n, a, b, c, d) n + a, n + LANES + b, n + c, n + LANES + d
#if LANES == 4
#define EACH_FOUR(AT, ...) AT(0, __VA_ARGS__)
#elif LANES == 8
#define EACH_FOUR(AT, ...) AT(0, __VA_ARGS__), AT(4, __VA_ARGS__)
#else
#define EACH_FOUR(AT, ...) AT(0, __VA_ARGS__), AT(4, __VA_ARGS__), AT(8, __VA_ARGS__), AT(12, __VA_ARGS__)
#endif

/* Load LANES / 4 groups of four floats, `stride` apart. */
INLINE lanes load_quads(const float *from, int64_t stride) {
#if defined(SOLVENT_LOAD_QUADS)
    return SOLVENT_LOAD_QUADS(from, stride);
#else
    lanes x;
    for (int i = 0; i < LANES; i++) x[i] = from[i / 4 * stride + i % 4];
    return x;
#endif
}

/* x[k] gets term k of LANES rows, for four values of k. */
INLINE void load_transposed(lanes x[4], const float *from, int64_t row_stride) {
    lanes a = load_quads(from, 4 * row_stride), b = load_quads(from + row_stride, 4 * row_stride);
    lanes c = load_quads(from + 2 * row_stride, 4 * row_stride), d = load_quads(from + 3 * row_stride, 4 * row_stride);
    lanes ab_low = __builtin_shufflevector(a, b, EACH_FOUR(PAIRS_AT, 0, 0, 1, 1));
    lanes ab_high = __builtin_shufflevector(a, b, EACH_FOUR(PAIRS_AT, 2, 2, 3, 3));
    lanes cd_low = __builtin_shufflevector(c, d, EACH_FOUR(PAIRS_AT, 0, 0, 1, 1));
    lanes cd_high = __builtin_shufflevector(c, d, EACH_FOUR(PAIRS_AT, 2, 2, 3, 3));
    x[0] = __builtin_shufflevector(ab_low, cd_low, EACH_FOUR(FOUR_AT, 0, 1, 0, 1));
    x[1] = __builtin_shufflevector(ab_low, cd_low, EACH_FOUR(FOUR_AT, 2, 3, 2, 3));
    x[2] = __builtin_shufflevector(ab_high, cd_high, EACH_FOUR(FOUR_AT, 0, 1, 0, 1));
    x[3] = __builtin_shufflevector(ab_high, cd_high, EACH_FOUR(FOUR_AT, 2, 3, 2, 3));
}

/* Term k of row r is at[r * row_stride + k * k_stride]. */
struct unquantized {
    const float *at;
    int64_t rows, terms, row_stride, k_stride;
};

/* stage_panel for an edge of the matrix, which is padded with zeros. */
static __attribute__((noinline)) void stage_edge(const struct unquantized *m, int64_t r, int64_t k, const float *signs,
                                                 float *to) {
    memset(to, 0, NEAR_TERMS * PANEL * sizeof(float));
    for (int64_t i = 0; i < min_i64(NEAR_TERMS, m->terms - k); i++)
        for (int64_t l = 0; l < min_i64(PANEL, m->rows - r); l++)
            to[i * PANEL + l] = m->at[(r + l) * m->row_stride + (k + i) * m->k_stride];
    for (int l = 0; l < PANEL; l += LANES) {
        lanes x[NEAR_TERMS];
        for (int i = 0; i < NEAR_TERMS; i++) x[i] = load(to + i * PANEL + l);
        stage_terms(x, signs, to + l);
    }
}

/* Stage terms k to k + 7 of the panel at row r. Prefetch the data that is needed about a thousand cycles later. */
INLINE void stage_panel(const int transposed, const struct unquantized *m, int64_t r, int64_t k, const float *signs,
                        float *to) {
    if (r + PANEL > m->rows || k + NEAR_TERMS > m->terms) {
        stage_edge(m, r, k, signs, to);
        return;
    }
    const int64_t stride = transposed ? m->k_stride : m->row_stride;
    const float *from = transposed ? m->at + k * stride + r : m->at + r * stride + k;
    const float *ahead = transposed                  ? from + NEAR_TERMS * stride
                         : k + INT8_GROUP < m->terms ? from + (k & 8) * stride + INT8_GROUP
                                                     : from + (PANEL + (k & 8)) * stride + INT8_GROUP - m->terms;
    UNROLL
    for (int i = 0; i < NEAR_TERMS; i++) __builtin_prefetch(ahead + i * stride, 0, 2);
    UNROLL
    for (int l = 0; l < PANEL; l += LANES) {
        lanes x[NEAR_TERMS];
        if (transposed) {
            UNROLL
            for (int i = 0; i < NEAR_TERMS; i++) x[i] = load(from + i * stride + l);
        } else {
            load_transposed(x, from + l * stride, stride);
            load_transposed(x + 4, from + l * stride + 4, stride);
        }
        stage_terms(x, signs, to + l);
    }
}

/* The last rounds of LANES staged rows. Returns their largest magnitudes: as integers, those of NaN are above all
 * others. */
INLINE lanes finish_rotation(float *staged, int64_t depth) {
    lane_bits largest = {0};
    for (float *run = staged; run < staged + depth * PANEL; run += ROTATION * PANEL)
        for (int k = 0; k < NEAR_TERMS; k++) {
            lanes x[FAR_TERMS];
            UNROLL
            for (int i = 0; i < FAR_TERMS; i++) x[i] = load(run + (k + i * NEAR_TERMS) * PANEL);
            butterflies(FAR_TERMS, x);
            UNROLL
            for (int i = 0; i < FAR_TERMS; i++) {
                store(run + (k + i * NEAR_TERMS) * PANEL, x[i]);
                largest = max_i32(largest, (lane_bits)magnitudes(x[i]));
            }
        }
    return (lanes)largest;
}

/* Scales and bytes of a staged group. Adding 1.5 * 2^23 rounds to the nearest integer, and leaves it in the lowest
 * bits. A product is NaN only where the inverse is 0, and there every byte is 0. */
static void quantize_group(float *staged, int64_t depth, float *scales, float *words) {
    for (int l = 0; l < PANEL; l += LANES) {
        lanes scale = finish_rotation(staged + l, depth) * (1.0f / 1016.0f);
        scale = canonical_lanes((lanes)((lane_bits)scale & ~(scale < 0x1p-126f)));
        store(scales + l, scale);
        lanes inverse = (lanes)((lane_bits)(0.125f / scale) & (scale > 0.0f));
        lane_words kept = (lane_words)(inverse > 0.0f);
        for (int64_t k = 0; k < depth; k += 4) {
            lane_words q[4];
            UNROLL
            for (int i = 0; i < 4; i++) q[i] = (lane_words)(load(staged + (k + i) * PANEL + l) * inverse + 0x1.8p23f);
            lane_words word = (q[0] & 255) | (q[1] & 255) << 8 | (q[2] & 255) << 16 | q[3] << 24;
            store(words + k / 4 * PANEL + l, (lanes)(word & kept));
        }
    }
}

/* Threads split the groups of all strips, in the input's memory order. */
INLINE void quantize_matrix(const int transposed, const struct unquantized *m, float *scales, float *words, int part,
                            int parts, float *scratch) {
    const int64_t strip = transposed ? STRIP : 1, padded = ceil_div(m->terms, ROTATION) * ROTATION;
    int64_t panels = ceil_div(m->rows, PANEL), strips = ceil_div(panels, strip), groups = ceil_div(padded, INT8_GROUP);
    float signs[ROTATION];
    for (int i = 0; i < ROTATION; i++) signs[i] = __builtin_parity(i & i >> 1) ? -0.0f : 0.0f;
    struct range assigned = partition(strips * groups, part, parts);
    for (int64_t at = assigned.first; at < assigned.last; at++) {
        int64_t first = (transposed ? at % strips : at / groups) * strip,
                group = transposed ? at / strips : at % groups;
        int64_t count = min_i64(strip, panels - first), start = group * INT8_GROUP,
                depth = min_i64(INT8_GROUP, padded - start);
        for (int64_t k = 0; k < depth; k += NEAR_TERMS)
            for (int64_t p = 0; p < count; p++)
                stage_panel(transposed, m, (first + p) * PANEL, start + k, signs + k % ROTATION,
                            scratch + p * STAGED_STRIDE + k * PANEL);
        for (int64_t p = 0; p < count; p++)
            quantize_group(scratch + p * STAGED_STRIDE, depth, scales + ((first + p) * groups + group) * PANEL,
                           words + ((first + p) * padded + start) / 4 * PANEL);
    }
}

/* size: rows, terms. scalar: 1 if the input is [terms, rows]. */
static void quantize_int8(const struct solvent_instruction *in, int part, int parts, float *scratch) {
    int64_t rows = in->size[0], terms = in->size[1];
    struct unquantized m = {in->in[0], rows, terms, in->scalar[0] ? 1 : terms, in->scalar[0] ? rows : 1};
    if (in->scalar[0]) quantize_matrix(1, &m, in->out[0], in->out[1], part, parts, scratch);
    else quantize_matrix(0, &m, in->out[0], in->out[1], part, parts, scratch);
}
