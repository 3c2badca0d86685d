/* Element-wise operators with NumPy broadcasting, strided copies and random numbers.
 *
 * Order: each operation is rounded separately. There is no reduction.
 *
 * Blocking: threads take contiguous ranges of the output, and the compiler vectorizes the inner loops. Transposes go in
 * square tiles. An output may alias an input at the same index, which INDEPENDENT allows. */

/* One loop for each layout of the innermost dimension: contiguous, either operand broadcast, or strided. */
#define BINARY_LOOPS(code, type, expression) \
    case code: \
        if (a_stride == 1 && b_stride == 1) { \
            INDEPENDENT \
            for (int64_t i = 0; i < n; i++) { \
                float x = a[i], y = b[i]; \
                ((type *)out)[i] = expression; \
            } \
        } else if (a_stride == 1 && b_stride == 0) { \
            float y = *b; \
            INDEPENDENT \
            for (int64_t i = 0; i < n; i++) { \
                float x = a[i]; \
                ((type *)out)[i] = expression; \
            } \
        } else if (a_stride == 0 && b_stride == 1) { \
            float x = *a; \
            INDEPENDENT \
            for (int64_t i = 0; i < n; i++) { \
                float y = b[i]; \
                ((type *)out)[i] = expression; \
            } \
        } else { \
            for (int64_t i = 0; i < n; i++) { \
                float x = a[i * a_stride], y = b[i * b_stride]; \
                ((type *)out)[i] = expression; \
            } \
        } \
        break;

static void binary_run(int op, int64_t n, const float *a, int64_t a_stride, const float *b, int64_t b_stride,
                       void *out) {
    switch (op) {
        BINARY_OPERATIONS(BINARY_LOOPS)
        default: break;
    }
}

/* A position in the outer dimensions of a broadcast, with the offset of each input. */
struct cursor {
    int64_t index[SOLVENT_RANK], offset[2];
};

static struct cursor seek(const struct solvent_instruction *in, int64_t row) {
    struct cursor at = {{0}, {0, 0}};
    for (int d = in->rank - 2; d >= 0; d--) {
        at.index[d] = row % in->size[d];
        row /= in->size[d];
        at.offset[0] += at.index[d] * in->stride[0][d];
        at.offset[1] += at.index[d] * in->stride[1][d];
    }
    return at;
}

static void advance(const struct solvent_instruction *in, struct cursor *at) {
    for (int d = in->rank - 2; d >= 0; d--) {
        at->offset[0] += in->stride[0][d];
        at->offset[1] += in->stride[1][d];
        if (++at->index[d] < in->size[d]) return;
        at->index[d] = 0;
        at->offset[0] -= in->size[d] * in->stride[0][d];
        at->offset[1] -= in->size[d] * in->stride[1][d];
    }
}

static int64_t row_count(const struct solvent_instruction *in) {
    int64_t rows = 1;
    for (int d = 0; d + 1 < in->rank; d++) rows *= in->size[d];
    return rows;
}

static void binary(const struct solvent_instruction *in, int part, int parts) {
    int last = in->rank - 1;
    int64_t n = in->size[last], a_stride = in->stride[0][last], b_stride = in->stride[1][last];
    const float *a = in->in[0], *b = in->in[1];
    if (in->rank == 1) {
        struct range assigned = partition(n, part, parts);
        binary_run(in->op, assigned.last - assigned.first, a + assigned.first * a_stride, a_stride,
                   b + assigned.first * b_stride, b_stride, (uint32_t *)in->out[0] + assigned.first);
        return;
    }
    struct range assigned = partition(row_count(in), part, parts);
    struct cursor at = seek(in, assigned.first);
    for (int64_t row = assigned.first; row < assigned.last; row++) {
        binary_run(in->op, n, a + at.offset[0], a_stride, b + at.offset[1], b_stride, (uint32_t *)in->out[0] + row * n);
        advance(in, &at);
    }
}

#define UNARY(code, type, from, expression) \
    case code: { \
        const from *source = (const from *)in->in[0] + assigned.first; \
        type *out = (type *)in->out[0] + assigned.first; \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { \
            from x = source[i]; \
            out[i] = expression; \
        } \
        break; \
    }

static void unary(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition(in->size[0], part, parts);
    int64_t n = assigned.last - assigned.first;
    switch (in->op) {
        UNARY_OPERATIONS(UNARY)
        case OP_EXP:
        case OP_LOG: {
            const float *x = (const float *)in->in[0] + assigned.first;
            float *out = (float *)in->out[0] + assigned.first;
            for (int64_t i = 0; i < n; i += RUN) {
                int64_t count = n - i < RUN ? n - i : RUN;
                if (in->op == OP_EXP) exp_run(x + i, out + i, count);
                else log_run(x + i, out + i, count);
            }
            break;
        }
        default: break;
    }
}

/* in: condition, a, b. i32 choices pass through as words. */
static void select_where(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition(in->size[0], part, parts);
    const int32_t *condition = in->in[0];
    const uint32_t *a = in->in[1], *b = in->in[2];
    uint32_t *out = in->out[0];
    if (in->op == OP_SELECT_WORD) {
        INDEPENDENT
        for (int64_t i = assigned.first; i < assigned.last; i++) out[i] = condition[i] != 0 ? a[i] : b[i];
    } else {
        INDEPENDENT
        for (int64_t i = assigned.first; i < assigned.last; i++) {
            uint32_t chosen = condition[i] != 0 ? a[i] : b[i];
            out[i] = (chosen & 0x7fffffffu) > 0x7f800000u ? 0x7fc00000u : chosen;
        }
    }
}

/* reshape, transpose and broadcast_to: copy a strided input to a contiguous output. If rows are short, as in the
 * gradient of a strided convolution, the inner loop runs down the columns. A transposed matrix is read in square tiles,
 * to use whole cache lines. Rows that lie apart, as those of one head do, are prefetched. */
enum { TRANSPOSE_TILE = 16 };
#define MOVE_TRANSPOSED(type, expression) \
    for (int64_t top = 0; top < rows; top += TRANSPOSE_TILE) \
        for (int64_t left = 0; left < columns; left += TRANSPOSE_TILE) { \
            int64_t bottom = rows - top < TRANSPOSE_TILE ? rows : top + TRANSPOSE_TILE, \
                    right = columns - left < TRANSPOSE_TILE ? columns : left + TRANSPOSE_TILE; \
            for (int64_t down = top; down < bottom; down++) { \
                INDEPENDENT \
                for (int64_t across = left; across < right; across++) { \
                    type x = source[down + across * stride]; \
                    out[down * columns + across] = expression; \
                } \
            } \
        }
#define MOVE_LOOP(type, expression, j, rows, i, n) \
    for (int64_t j = 0; j < rows; j++) { \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { \
            type x = source[down * step + across * stride]; \
            out[down * columns + across] = expression; \
        } \
    }
#define MOVE_INTERLEAVED(type, expression, n) \
    { \
        INDEPENDENT \
        for (int64_t down = 0; down < rows; down++) { \
            UNROLL \
            for (int across = 0; across < n; across++) { \
                type x = source[down + across * stride]; \
                out[down * n + across] = expression; \
            } \
        } \
    }
#define MOVE_ROWS(type, expression) \
    for (int64_t down = 0; down < rows; down++, source += step, out += columns) { \
        for (int64_t i = 0; i < min_i64(columns, 128); i += LINE_FLOATS) __builtin_prefetch(source + 8 * step + i); \
        INDEPENDENT \
        for (int64_t across = 0; across < columns; across++) { \
            type x = source[across]; \
            out[across] = expression; \
        } \
    }
#define MOVE_RUN(type, expression) \
    { \
        if (in->op != OP_MOVE_F32) memmove(out, source, (size_t)rows * sizeof(type)); \
        else \
            for (int64_t i = 0; i < rows; i++) { \
                type x = source[i]; \
                out[i] = expression; \
            } \
    }
#define MOVE(type, expression) \
    { \
        const type *source = (const type *)in->in[0] + in->offset[0] + at.offset[0]; \
        type *out = (type *)in->out[0] + row * columns; \
        if (columns == 1 && step == 1) MOVE_RUN(type, expression) \
        else if (columns == 2 && step == 1) MOVE_INTERLEAVED(type, expression, 2) \
        else if (columns == 3 && step == 1) MOVE_INTERLEAVED(type, expression, 3) \
        else if (columns == 4 && step == 1) MOVE_INTERLEAVED(type, expression, 4) \
        else if (columns < 8) MOVE_LOOP(type, expression, across, columns, down, rows) \
        else if (step == 1 && stride != 1) MOVE_TRANSPOSED(type, expression) \
        else if (stride == 1) MOVE_ROWS(type, expression) \
        else MOVE_LOOP(type, expression, down, rows, across, columns) \
        break; \
    }
static void move_strided(const struct solvent_instruction *in, int part, int parts) {
    /* a vector is treated as one column */
    int flat = in->rank == 1, outer = flat ? 0 : in->rank - 2;
    int64_t columns = flat ? 1 : in->size[outer + 1], stride = flat ? 0 : in->stride[0][outer + 1],
            step = in->stride[0][outer], rows;
    struct range assigned = partition(flat ? in->size[0] : row_count(in), part, parts);
    struct cursor at = seek(in, assigned.first);
    if (flat) at.index[0] = assigned.first, at.offset[0] = assigned.first * step;
    for (int64_t row = assigned.first; row < assigned.last; row += rows) {
        rows = in->size[outer] - at.index[outer];
        if (rows > assigned.last - row) rows = assigned.last - row;
        switch (in->op) {
            case OP_MOVE_F32: MOVE(float, canonical(x))
            case OP_MOVE_WORD: MOVE(uint32_t, x)
            case OP_MOVE_BYTE: MOVE(uint8_t, x)
            default: break;
        }
        at.index[outer] += rows - 1;
        at.offset[0] += (rows - 1) * step;
        advance(in, &at);
    }
}

static void fill(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition(in->size[0], part, parts);
    uint32_t *out = in->out[0], bits = in->scalar[0];
    for (int64_t i = assigned.first; i < assigned.last; i++) out[i] = bits;
}

/* The Philox words of RANDOM_BLOCK elements, starting at `first`, a multiple of 4. Element e has word e mod 4 of the
 * counter (e div 4, stream, step). The counters are a structure of arrays, so that the rounds vectorize. */
enum { RANDOM_BLOCK = 256 };
static void philox_block(int64_t first, uint32_t stream, uint32_t step, const uint32_t *key, uint32_t *words) {
    uint32_t a[RANDOM_BLOCK / 4], b[RANDOM_BLOCK / 4], c[RANDOM_BLOCK / 4], d[RANDOM_BLOCK / 4], k0 = key[0],
                                                                                                 k1 = key[1];
    INDEPENDENT
    for (int i = 0; i < RANDOM_BLOCK / 4; i++) {
        uint64_t group = (uint64_t)first / 4 + (uint64_t)i;
        a[i] = (uint32_t)group;
        b[i] = (uint32_t)(group >> 32);
        c[i] = stream;
        d[i] = step;
    }
    for (int round = 0; round < 10; round++) {
        INDEPENDENT
        for (int i = 0; i < RANDOM_BLOCK / 4; i++) {
            uint64_t p0 = (uint64_t)0xd2511f53u * a[i], p1 = (uint64_t)0xcd9e8d57u * c[i];
            a[i] = (uint32_t)(p1 >> 32) ^ b[i] ^ k0;
            c[i] = (uint32_t)(p0 >> 32) ^ d[i] ^ k1;
            b[i] = (uint32_t)p1;
            d[i] = (uint32_t)p0;
        }
        k0 += 0x9e3779b9u;
        k1 += 0xbb67ae85u;
    }
    INDEPENDENT
    for (int i = 0; i < RANDOM_BLOCK / 4; i++) {
        words[4 * i] = a[i];
        words[4 * i + 1] = b[i];
        words[4 * i + 2] = c[i];
        words[4 * i + 3] = d[i];
    }
}

/* scalar: stream, low, high. offset: the first element's index in the stream, which need not be a multiple of 4. */
static void uniform(const struct solvent_instruction *in, uint32_t step, int part, int parts) {
    int64_t skipped = in->offset[0] % 4, end = skipped + in->size[0];
    struct range assigned = partition((end + RANDOM_BLOCK - 1) / RANDOM_BLOCK, part, parts);
    float low = from_bits(in->scalar[1]), high = from_bits(in->scalar[2]), width = high - low, *out = in->out[0];
    uint32_t words[RANDOM_BLOCK];
    for (int64_t at = assigned.first * RANDOM_BLOCK; at < assigned.last * RANDOM_BLOCK; at += RANDOM_BLOCK) {
        int64_t n = end - at < RANDOM_BLOCK ? end - at : RANDOM_BLOCK;
        philox_block(in->offset[0] - skipped + at, in->scalar[0], step, in->in[0], words);
        INDEPENDENT
        for (int64_t i = at ? 0 : skipped; i < n; i++) out[at + i - skipped] = uniform_of(words[i], low, width);
    }
}

/* scalar: stream, mask of the bits to round away. */
static void dither(const struct solvent_instruction *in, int part, int parts) {
    struct range assigned = partition((in->size[0] + RANDOM_BLOCK - 1) / RANDOM_BLOCK, part, parts);
    const float *x = in->in[0];
    float *out = in->out[0];
    uint32_t words[RANDOM_BLOCK], mask = in->scalar[1];
    for (int64_t at = assigned.first * RANDOM_BLOCK; at < assigned.last * RANDOM_BLOCK; at += RANDOM_BLOCK) {
        int64_t n = in->size[0] - at < RANDOM_BLOCK ? in->size[0] - at : RANDOM_BLOCK;
        philox_block(at, in->scalar[0], 0, in->in[1], words);
        INDEPENDENT
        for (int64_t i = 0; i < n; i++) out[at + i] = dithered(x[at + i], words[i], mask);
    }
}
