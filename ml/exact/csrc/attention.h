/* Fused attention, forward and backward (ml/exact/attention.py), in strips of queries (strips.h):
 *
 *   P  = softmax(Q K' * scale + mask)                 O  = P V       dV = P' dO
 *   dS = softmax_backward(dO V', P) * second scale    dQ = dS K      dK = dS' Q
 *
 * With a mask, a row whose maximum is -inf has P = +0. Without one, the softmax may be causal.
 *
 * A *dense* strip executes each operation of these operators in its defined order, so it is exact for every input. NaN
 * is made canonical only for the maximum and in the results: no other operation depends on its bits.
 *
 * Other strips skip the keys, at either end, that are masked for all their queries. That changes no bit:
 *
 * 1. Keys are skipped only if Q, K, V, dO and the scales are at most MODERATE in magnitude, and the strip's mask is at
 *    most MODERATE. Then scaled scores and dO V' are below 2^110, and no masked score is NaN or +inf.
 * 2. So a skipped score is -inf, or unseen by a causal softmax. It leaves the maximum as it is, and its P is +0.
 * 3. Every P is in [0, 1], so softmax_backward's dot is finite, and a skipped dS is a zero of some sign.
 * 4. So every skipped term of a sum is a zero. The lanes of row sums are never -0, and stay as they are.
 * 5. A matmul's sum can underflow to -0, which a skipped term may turn into +0. So our sum is either the defined one,
 *    or -0 in place of +0. Each later FMA, and each addition of blocks, keeps that true.
 * 6. So a result other than -0 is exact. A block of KC queries that gives a -0 is computed again, dense.
 *
 * size:    heads, queries, keys, columns of Q and K, columns of V
 * offset:  the first query's row in its matrix, a multiple of KC
 * stride:  (head, row) of the first five inputs; then each output's along heads, and each output's along rows
 * scalar:  masking, a bit for each wanted output, scale, softmax_backward's scale, second scale
 *
 * dK and dV are added to those of earlier rows. KEY_SUMS and VALUE_SUMS are work space of their sizes. */
enum { QUERIES, KEYS, VALUES, OUTPUT_GRADIENT, MASK, VISIBLE, KEY_SUMS, VALUE_SUMS };
enum { OUTPUT, QUERY_GRADIENT, KEY_GRADIENT, VALUE_GRADIENT };
enum { OUTPUT_HEAD_STRIDES = MASK + 1, OUTPUT_ROW_STRIDES };
enum { NO_MASK, CAUSAL_MASK, ADDED_MASK };
enum {
    MOST_KEYS = 28672, /* attention.py has the same two limits */
    LARGEST_HEAD = 1024,
};
_Static_assert((2 * MOST_KEYS + 2 * LARGEST_HEAD) * NARROWEST_STRIP <= SCRATCH_FLOATS, "a strip must fit");
#define MODERATE 0x1p32f

/* A row of the mask is -inf outside [first, last). If it `is_plain`, it is +0 inside. */
struct visible {
    int32_t first, last, is_plain;
};

static struct visible find_visible(const float *mask, int32_t keys) {
    int32_t first = 0, last = keys, is_extreme = 0;
    uint32_t bits = 0;
    while (last >= LANES && sign_mask(load(mask + last - LANES) != -INFINITY) == 0) last -= LANES;
    while (last > 0 && mask[last - 1] == -INFINITY) last--;
    while (first + LANES <= last && sign_mask(load(mask + first) != -INFINITY) == 0) first += LANES;
    while (first < last && mask[first] == -INFINITY) first++;
    for (int32_t j = first; j < last; j++) {
        bits |= to_bits(mask[j]);
        is_extreme |= !(mask[j] <= MODERATE);
    }
    return is_extreme ? (struct visible){0, keys, 0} : (struct visible){first, last, bits == 0};
}

/* in: mask. size: queries, keys. stride: that of its rows. out: a `struct visible` for each query. */
static void visible_keys(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition(in->size[0], part, parts);
    struct visible *out = in->out[0];
    for (int64_t r = assigned.first; r < assigned.last; r++)
        out[r] = find_visible((const float *)in->in[0] + r * in->stride[0][0], (int32_t)in->size[1]);
}

/* One head of an instruction, and the strip that a thread works on. */
struct head {
    const struct solvent_instruction *in;
    int64_t number, width;
    struct range queries, keys;
    float *probabilities, *gradients; /* strips of all keys */
    float *small, *spare;             /* strips of a head's columns, or of STRIP_CHUNK keys */
    int is_moderate;                  /* K, V and the scales */
    int has_no_negative_zero;         /* in dK and dV so far, and so for good: only -0 + -0 is -0 */
};

#define EACH_KEY(h) for (int64_t j = (h)->keys.first; j < (h)->keys.last; j++)
#define EACH_QUERY_VECTOR(h) for (int64_t i = 0; i < (h)->width; i += LANES)

INLINE lanes choose(lane_bits where, lanes a, lanes b) {
    return (lanes)(((lane_bits)a & where) | ((lane_bits)b & ~where));
}
INLINE lane_bits ordered_lanes(lane_bits bits) { return bits ^ ((bits >> 31) & INT32_MAX); }

INLINE int is_wanted(const struct head *h, int output) { return h->in->scalar[1] >> output & 1; }
INLINE int64_t input_columns(const struct head *h, int input) { return h->in->size[input <= KEYS ? 3 : 4]; }
INLINE const float *input_row(const struct head *h, int input, int64_t row) {
    return (const float *)h->in->in[input] + h->number * h->in->stride[input][0] + row * h->in->stride[input][1];
}
INLINE float *output_row(const struct head *h, int output, int64_t row) {
    return (float *)h->in->out[output] + h->number * h->in->stride[OUTPUT_HEAD_STRIDES][output] +
           row * h->in->stride[OUTPUT_ROW_STRIDES][output];
}

/* The sums of the present block of queries, for dK or dV. */
INLINE int64_t sum_columns(const struct head *h, int output) { return h->in->size[output == KEY_GRADIENT ? 3 : 4]; }
INLINE float *sum_row(const struct head *h, int output, int64_t key) {
    float *sums = (float *)h->in->in[output == KEY_GRADIENT ? KEY_SUMS : VALUE_SUMS];
    return sums + (h->number * h->in->size[2] + key) * sum_columns(h, output);
}

static int are_moderate(const struct head *h, int input, struct range rows) {
    if (h->in->in[input] == h->in->in[VISIBLE]) return 1; /* stands for an input that no wanted output reads */
    int64_t columns = input_columns(h, input);
    int is_extreme = 0;
    for (int64_t r = rows.first; r < rows.last; r++) {
        const float *x = input_row(h, input, r);
        for (int64_t c = 0; c < columns; c++) is_extreme |= !(fabsf(x[c]) <= MODERATE);
    }
    return !is_extreme;
}

INLINE struct visible visible_to(const struct solvent_instruction *in, int64_t query) {
    if (in->scalar[0] == ADDED_MASK) return ((const struct visible *)in->in[VISIBLE])[query];
    int64_t last = in->scalar[0] == CAUSAL_MASK ? min_i64(in->offset[0] + query + 1, in->size[2]) : in->size[2];
    return (struct visible){0, (int32_t)last, 1};
}

/* The shortest range of keys outside which these queries see nothing. */
static struct range keys_of(const struct solvent_instruction *in, struct range queries) {
    struct range keys = {in->size[2], 0};
    for (int64_t r = queries.first; r < queries.last; r++) {
        struct visible row = visible_to(in, r);
        if (row.first == row.last) continue;
        if (row.first < keys.first) keys.first = row.first;
        if (row.last > keys.last) keys.last = row.last;
    }
    return keys.last > 0 ? keys : (struct range){0, 0};
}

/* -- Matmuls ------------------------------------------------------------------------------------------------------- */

/* Q K' or dO V', into a strip. */
static void score_keys(const struct head *h, int by_query, int by_key, float *strip) {
    int64_t columns = input_columns(h, by_query);
    fill_strip(h->small, h->width, input_row(h, by_query, h->queries.first), h->in->stride[by_query][1],
               length_of(h->queries), columns);
    for (int64_t j = h->keys.first; j < h->keys.last; j += STRIP_CHUNK) {
        int64_t count = min_i64(h->keys.last - j, STRIP_CHUNK);
        struct operand keys = {input_row(h, by_key, j), count, h->in->stride[by_key][1], 1};
        times_strip(keys, h->small, h->width, (struct range){0, columns}, columns, strip + j * h->width, h->spare);
    }
}

/* P V or dS K, into the rows of an output. Returns whether any is -0. */
static int sum_over_keys(const struct head *h, const float *strip, int input, int output) {
    int64_t columns = input_columns(h, input);
    struct operand transposed = {input_row(h, input, 0), columns, 1, h->in->stride[input][1]};
    times_strip(transposed, strip, h->width, h->keys, h->in->size[2], h->small, h->spare);
    lane_bits found = {0};
    for (int64_t i = 0; i < columns * h->width; i += LANES) {
        found |= (lane_bits)load(h->small + i) == INT32_MIN;
        store(h->small + i, canonical_lanes(load(h->small + i)));
    }
    transpose_floats(output_row(h, output, h->queries.first), h->in->stride[OUTPUT_ROW_STRIDES][output], h->small,
                     h->width, columns, length_of(h->queries));
    return sign_mask(found) != 0;
}

/* Continue the block's sums of P' dO or dS' Q. */
static void sum_over_queries(const struct head *h, const float *strip, int input, int output) {
    int64_t columns = input_columns(h, input), padded = ceil_div(columns, LANES) * LANES;
    for (int64_t r = 0; r < length_of(h->queries); r++) {
        store(h->small + (r + 1) * padded - LANES, (lanes){0});
        copy_floats(h->small + r * padded, input_row(h, input, h->queries.first + r), columns);
    }
    struct update u = {.left = strip + h->keys.first * h->width,
                       .right = h->small,
                       .out = sum_row(h, output, h->keys.first),
                       .left_stride = h->width,
                       .k_stride = 1,
                       .right_stride = padded,
                       .out_stride = columns,
                       .depth = length_of(h->queries),
                       .continues = 1};
    update_sums(u, length_of(h->keys), columns);
}

/* -- Softmax ------------------------------------------------------------------------------------------------------- */

/* What each query of a strip sees, and its largest score. */
struct strip_rows {
    lane_bits first[WIDEST_STRIP / LANES], last[WIDEST_STRIP / LANES];
    lanes largest[WIDEST_STRIP / LANES];
};

/* Scale and mask the scores. */
static struct strip_rows mask_scores(const struct head h) {
    struct strip_rows rows;
    int is_plain = 1, is_added = h.in->scalar[0] == ADDED_MASK;
    for (int64_t i = 0; i < h.width; i++) {
        struct visible row = visible_to(h.in, min_i64(h.queries.first + i, h.queries.last - 1));
        rows.first[i / LANES][i % LANES] = row.first;
        rows.last[i / LANES][i % LANES] = row.last;
        rows.largest[i / LANES][i % LANES] = -INFINITY;
        is_plain &= row.is_plain;
    }
    float scale = from_bits(h.in->scalar[2]);
    for (int64_t start = h.keys.first; start < h.keys.last; start += STRIP_CHUNK) {
        int64_t end = min_i64(start + STRIP_CHUNK, h.keys.last);
        if (!is_plain)
            fill_strip(h.small, h.width, input_row(&h, MASK, h.queries.first) + start, h.in->stride[MASK][1],
                       length_of(h.queries), end - start);
        EACH_QUERY_VECTOR(&h) {
            lane_bits first = rows.first[i / LANES], last = rows.last[i / LANES];
            lane_bits most = ordered_lanes((lane_bits)rows.largest[i / LANES]);
            int sees_all = sign_mask((first > (int32_t)start) | (last < (int32_t)end)) == 0;
            for (int64_t j = start; j < end; j++) {
                float *at = h.probabilities + j * h.width + i;
                lanes x = load(at) * scale;
                if (is_added) x += is_plain ? (lanes){0} : load(h.small + (j - start) * h.width + i);
                if (!sees_all) {
                    lanes masked = is_added ? x - INFINITY : broadcast(-INFINITY);
                    x = choose((first <= (int32_t)j) & (last > (int32_t)j), x, masked);
                }
                store(at, x);
                most = max_i32(most, ordered_lanes((lane_bits)canonical_lanes(x)));
            }
            rows.largest[i / LANES] = (lanes)ordered_lanes(most);
        }
    }
    return rows;
}

/* Finish each query's 16-lane sum (rows.h), in sums[0]. */
static void reduce_strip(lanes sums[16][WIDEST_STRIP / LANES]) {
    for (int half = 8; half > 0; half /= 2)
        for (int l = 0; l < half; l++)
            for (int v = 0; v < WIDEST_STRIP / LANES; v++) sums[l][v] += sums[l + half][v];
}

/* Turn the scores into P. An unseen score of a causal softmax counts as -inf here. It adds +0 to the total if the
 * maximum is finite, and otherwise the total is NaN anyway. */
static void softmax_strip(const struct head h) {
    struct strip_rows rows = mask_scores(h);
    lanes sums[16][WIDEST_STRIP / LANES] = {{{0}}};
    uint32_t masking = h.in->scalar[0];
    EACH_QUERY_VECTOR(&h) {
        if (masking != ADDED_MASK) break;
        /* A hidden row gets no P. Shifting it by 0 keeps NaN, which is slow, out of exp. */
        lane_bits is_shown = rows.largest[i / LANES] != -INFINITY;
        rows.last[i / LANES] = is_shown & INT32_MAX;
        rows.largest[i / LANES] = choose(is_shown, rows.largest[i / LANES], (lanes){0});
    }
    for (int64_t start = h.keys.first, step = RUN / h.width; start < h.keys.last; start += step) {
        int64_t count = min_i64(h.keys.last - start, step);
        float *x = h.probabilities + start * h.width;
        for (int64_t j = 0; j < count; j++)
            EACH_QUERY_VECTOR(&h) store(x + j * h.width + i, load(x + j * h.width + i) - rows.largest[i / LANES]);
        exp_run(x, x, count * h.width);
        for (int64_t j = 0; j < count; j++)
            EACH_QUERY_VECTOR(&h) sums[(start + j) & 15][i / LANES] += load(x + j * h.width + i);
    }
    reduce_strip(sums);
    EACH_KEY(&h) EACH_QUERY_VECTOR(&h) {
        float *at = h.probabilities + j * h.width + i;
        store(at, choose(rows.last[i / LANES] > (int32_t)j, load(at) / sums[0][i / LANES], (lanes){0}));
    }
}

/* Turn dO V' into dS. */
static void softmax_backward_strip(const struct head h) {
    lanes sums[16][WIDEST_STRIP / LANES] = {{{0}}};
    float scale = from_bits(h.in->scalar[3]), second_scale = from_bits(h.in->scalar[4]);
    EACH_KEY(&h) EACH_QUERY_VECTOR(&h) {
        int64_t at = j * h.width + i;
        sums[j & 15][i / LANES] += load(h.gradients + at) * load(h.probabilities + at);
    }
    reduce_strip(sums);
    EACH_KEY(&h) EACH_QUERY_VECTOR(&h) {
        int64_t at = j * h.width + i;
        lanes gradient = (load(h.gradients + at) - sums[0][i / LANES]) * load(h.probabilities + at);
        store(h.gradients + at, (gradient * scale) * second_scale);
    }
}

/* -- Blocks of queries --------------------------------------------------------------------------------------------- */

/* Compute a block's rows of O and dQ, and its sums for dK and dV at `keys`. Returns whether those rows hold a -0. */
static int attend_strips(struct head *h, struct range block, struct range keys, int is_dense) {
    int found = 0;
    for (int output = KEY_GRADIENT; output <= VALUE_GRADIENT; output++) {
        size_t bytes = (size_t)(length_of(keys) * sum_columns(h, output)) * sizeof(float);
        if (is_wanted(h, output)) memset(sum_row(h, output, keys.first), 0, bytes);
    }
    for (int64_t r = block.first; r < block.last; r += h->width) {
        h->queries = (struct range){r, min_i64(r + h->width, block.last)};
        h->keys = is_dense ? keys : keys_of(h->in, h->queries);
        score_keys(h, QUERIES, KEYS, h->probabilities);
        softmax_strip(*h);
        if (is_wanted(h, OUTPUT)) found |= sum_over_keys(h, h->probabilities, VALUES, OUTPUT);
        if (is_wanted(h, VALUE_GRADIENT)) sum_over_queries(h, h->probabilities, OUTPUT_GRADIENT, VALUE_GRADIENT);
        if (!is_wanted(h, QUERY_GRADIENT) && !is_wanted(h, KEY_GRADIENT)) continue;
        score_keys(h, OUTPUT_GRADIENT, VALUES, h->gradients);
        softmax_backward_strip(*h);
        if (is_wanted(h, QUERY_GRADIENT)) found |= sum_over_keys(h, h->gradients, KEYS, QUERY_GRADIENT);
        if (is_wanted(h, KEY_GRADIENT)) sum_over_queries(h, h->gradients, QUERIES, KEY_GRADIENT);
    }
    return found;
}

/* Add the block's sums to dK and dV, or only try it. Returns whether that gives a -0. */
INLINE int add_block(const int writes, const struct head *h, struct range keys, int is_first) {
    int found = 0;
    for (int output = KEY_GRADIENT; output <= VALUE_GRADIENT; output++) {
        int64_t columns = sum_columns(h, output);
        for (int64_t j = keys.first; j < keys.last && is_wanted(h, output); j++) {
            const float *sums = sum_row(h, output, j);
            float *totals = output_row(h, output, j);
            INDEPENDENT
            for (int64_t c = 0; c < columns; c++) {
                float total = is_first ? sums[c] : totals[c] + sums[c];
                found |= to_bits(total) == 0x80000000u;
                if (writes) totals[c] = canonical(total);
            }
        }
    }
    return found;
}

/* Whether skipping saves an eighth of a block's work. Less is not worth the risk of computing it twice. */
static int is_sparse(const struct head *h, struct range block) {
    int64_t scores = 0;
    for (int64_t r = block.first; r < block.last; r += h->width) {
        struct range queries = {r, min_i64(r + h->width, block.last)};
        scores += length_of(queries) * length_of(keys_of(h->in, queries));
    }
    return 8 * scores <= 7 * length_of(block) * h->in->size[2];
}

static void attend_block(struct head *h, struct range block) {
    struct range all = {0, h->in->size[2]};
    /* The other keys get a sum of +0, which changes only a total of -0. */
    struct range keys = h->has_no_negative_zero ? keys_of(h->in, block) : all;
    int is_first = h->in->offset[0] + block.first == 0;
    int is_dense = !(h->is_moderate && is_sparse(h, block) && are_moderate(h, QUERIES, block) &&
                     are_moderate(h, OUTPUT_GRADIENT, block));
    if (!is_dense) is_dense = attend_strips(h, block, keys, 0);
    if (!is_dense && !h->has_no_negative_zero) is_dense = add_block(0, h, all, is_first);
    if (is_dense) attend_strips(h, block, all, 1);
    h->has_no_negative_zero = !add_block(1, h, is_dense ? all : keys, is_first);
}

static struct head open_head(const struct solvent_instruction *in, int64_t number, float *scratch) {
    struct range keys = {0, in->size[2]};
    int64_t columns = in->size[3] > in->size[4] ? in->size[3] : in->size[4];
    int64_t padded = ceil_div(columns, STRIP_CHUNK) * STRIP_CHUNK;
    struct head h = {.in = in, .number = number, .width = WIDEST_STRIP, .small = scratch};
    while ((2 * keys.last + 2 * padded) * h.width > SCRATCH_FLOATS) h.width /= 2;
    h.spare = h.small + padded * h.width;
    h.probabilities = h.spare + padded * h.width;
    h.gradients = h.probabilities + keys.last * h.width;
    h.is_moderate = are_moderate(&h, KEYS, keys) && are_moderate(&h, VALUES, keys);
    for (int scale = 2; scale <= 4; scale++) h.is_moderate &= fabsf(from_bits(in->scalar[scale])) <= MODERATE;
    return h;
}

/* Threads split the blocks of all heads. With dK or dV they split the heads, whose blocks are added in order. */
static void attention(const struct solvent_instruction *in, int part, int parts, float *scratch) {
    int64_t blocks = ceil_div(in->size[1], KC);
    int64_t unit = in->scalar[1] >> KEY_GRADIENT ? blocks : 1;
    struct range assigned = partition(in->size[0] * blocks / unit, part, parts);
    struct head h = {.number = -1};
    for (int64_t b = assigned.first * unit; b < assigned.last * unit; b++) {
        int64_t first = b % blocks * KC;
        if (h.number != b / blocks) h = open_head(in, b / blocks, scratch);
        attend_block(&h, (struct range){first, min_i64(first + KC, in->size[1])});
    }
}
