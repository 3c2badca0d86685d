/* One rounded operation per element, with NumPy broadcasting. The loops are plain: the compiler widens them for the
 * instruction set of the translation unit. An output may be the very buffer of an input (same index, so INDEPENDENT). */

/* The four ways the innermost dimension can be laid out each get a loop of their own. */
#define BINARY_LOOPS(code, type, expression) \
    case code: if (sa == 1 && sb == 1) { \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { float x = a[i], y = b[i]; ((type *)out)[i] = expression; } \
    } else if (sa == 1 && sb == 0) { \
        float y = *b; \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { float x = a[i]; ((type *)out)[i] = expression; } \
    } else if (sa == 0 && sb == 1) { \
        float x = *a; \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { float y = b[i]; ((type *)out)[i] = expression; } \
    } else { \
        for (int64_t i = 0; i < n; i++) { float x = a[i * sa], y = b[i * sb]; ((type *)out)[i] = expression; } \
    } \
    break;

static void binary_run(int op, int64_t n, const float *a, int64_t sa, const float *b, int64_t sb, void *out) {
    switch (op) {
        BINARY_OPERATIONS(BINARY_LOOPS)
        default: break;
    }
}

/* Walk the outer dimensions of a broadcast, innermost runs at a time. A one-dimensional one is split along its run. */
struct odometer { int64_t index[SOLVENT_RANK], offset[2]; };

static struct odometer seek(const struct solvent_instruction *in, int64_t row) {
    struct odometer at = {{0}, {0, 0}};
    for (int d = in->rank - 2; d >= 0; d--) {
        at.index[d] = row % in->size[d];
        row /= in->size[d];
        at.offset[0] += at.index[d] * in->stride[0][d];
        at.offset[1] += at.index[d] * in->stride[1][d];
    }
    return at;
}

static void advance(const struct solvent_instruction *in, struct odometer *at) {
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
    int64_t n = in->size[last], sa = in->stride[0][last], sb = in->stride[1][last];
    const float *a = in->in[0], *b = in->in[1];
    if (in->rank == 1) {
        struct share mine = share_of(n, part, parts);
        binary_run(in->op, mine.last - mine.first, a + mine.first * sa, sa, b + mine.first * sb, sb,
                   (uint32_t *)in->out[0] + mine.first);
        return;
    }
    struct share mine = share_of(row_count(in), part, parts);
    struct odometer at = seek(in, mine.first);
    for (int64_t row = mine.first; row < mine.last; row++) {
        binary_run(in->op, n, a + at.offset[0], sa, b + at.offset[1], sb, (uint32_t *)in->out[0] + row * n);
        advance(in, &at);
    }
}

#define UNARY(code, type, from, expression) \
    case code: { \
        const from *source = (const from *)in->in[0] + mine.first; \
        type *out = (type *)in->out[0] + mine.first; \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { from x = source[i]; out[i] = expression; } \
        break; \
    }

static void unary(const struct solvent_instruction *in, int part, int parts) {
    struct share mine = share_of(in->size[0], part, parts);
    int64_t n = mine.last - mine.first;
    switch (in->op) {
        UNARY_OPERATIONS(UNARY)
        case OP_EXP:
        case OP_LOG: {
            const float *x = (const float *)in->in[0] + mine.first;
            float *out = (float *)in->out[0] + mine.first;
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
    struct share mine = share_of(in->size[0], part, parts);
    const int32_t *condition = in->in[0];
    const uint32_t *a = in->in[1], *b = in->in[2];
    uint32_t *out = in->out[0];
    if (in->op == OP_SELECT_WORD) {
        INDEPENDENT
        for (int64_t i = mine.first; i < mine.last; i++) out[i] = condition[i] != 0 ? a[i] : b[i];
    } else {
        INDEPENDENT
        for (int64_t i = mine.first; i < mine.last; i++) {
            uint32_t chosen = condition[i] != 0 ? a[i] : b[i];
            out[i] = (chosen & 0x7fffffffu) > 0x7f800000u ? 0x7fc00000u : chosen;
        }
    }
}

/* reshape, transpose and broadcast_to: out is contiguous, in[0] is read through strides. Where lines are short, as in the two
 * halves of every pair that a strided convolution's gradient is put together from, the loop goes across them. A matrix that lies
 * transposed is read in squares, so that a line of the cache is used whole. */
enum { SQUARE = 16 };
#define MOVE_TURNED(type, expression) \
    for (int64_t top = 0; top < rows; top += SQUARE) \
        for (int64_t left = 0; left < line; left += SQUARE) { \
            int64_t bottom = rows - top < SQUARE ? rows : top + SQUARE, right = line - left < SQUARE ? line : left + SQUARE; \
            for (int64_t down = top; down < bottom; down++) { \
                INDEPENDENT \
                for (int64_t across = left; across < right; across++) { \
                    type x = source[down + across * stride]; \
                    out[down * line + across] = expression; \
                } \
            } \
        }
#define MOVE_LOOP(type, expression, j, rows, i, n) \
    for (int64_t j = 0; j < rows; j++) { \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { type x = source[down * step + across * stride]; out[down * line + across] = expression; } \
    }
#define MOVE_RUN(type, expression) { \
        if (in->op != OP_MOVE_F32) memmove(out, source, (size_t)rows * sizeof(type)); \
        else for (int64_t i = 0; i < rows; i++) { type x = source[i]; out[i] = expression; } \
    }
#define MOVE(type, expression) { \
        const type *source = (const type *)in->in[0] + in->offset[0] + at.offset[0]; \
        type *out = (type *)in->out[0] + row * line; \
        if (line == 1 && step == 1) MOVE_RUN(type, expression) \
        else if (line == 2) MOVE_LOOP(type, expression, across, 2, down, rows) \
        else if (line < 8) MOVE_LOOP(type, expression, across, line, down, rows) \
        else if (step == 1 && stride != 1) MOVE_TURNED(type, expression) \
        else MOVE_LOOP(type, expression, down, rows, across, line) \
        break; \
    }
static void move_strided(const struct solvent_instruction *in, int part, int parts) {
    int flat = in->rank == 1, outer = flat ? 0 : in->rank - 2; /* one line is as many lines of one element */
    int64_t line = flat ? 1 : in->size[outer + 1], stride = flat ? 0 : in->stride[0][outer + 1], step = in->stride[0][outer], rows;
    struct share mine = share_of(flat ? in->size[0] : row_count(in), part, parts);
    struct odometer at = seek(in, mine.first);
    if (flat) at.index[0] = mine.first, at.offset[0] = mine.first * step;
    for (int64_t row = mine.first; row < mine.last; row += rows) {
        rows = in->size[outer] - at.index[outer];
        if (rows > mine.last - row) rows = mine.last - row;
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
    struct share mine = share_of(in->size[0], part, parts);
    uint32_t *out = in->out[0], bits = in->scalar[0];
    for (int64_t i = mine.first; i < mine.last; i++) out[i] = bits;
}

/* The random words of DRAWN elements from `first` on, a multiple of 4: element e has word e mod 4 of counter (e div 4, stream,
 * step). Counters lie side by side, for the vectors' sake. */
enum { DRAWN = 256 };
static void draw(int64_t first, uint32_t stream, uint32_t step, const uint32_t *key, uint32_t *words) {
    uint32_t a[DRAWN / 4], b[DRAWN / 4], c[DRAWN / 4], d[DRAWN / 4], k0 = key[0], k1 = key[1];
    INDEPENDENT
    for (int i = 0; i < DRAWN / 4; i++) {
        uint64_t group = (uint64_t)first / 4 + (uint64_t)i;
        a[i] = (uint32_t)group;
        b[i] = (uint32_t)(group >> 32);
        c[i] = stream;
        d[i] = step;
    }
    for (int round = 0; round < 10; round++) {
        INDEPENDENT
        for (int i = 0; i < DRAWN / 4; i++) {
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
    for (int i = 0; i < DRAWN / 4; i++) {
        words[4 * i] = a[i];
        words[4 * i + 1] = b[i];
        words[4 * i + 2] = c[i];
        words[4 * i + 3] = d[i];
    }
}

/* scalar: stream, low, high. offset: the first element's place in the stream, which may be inside a counter's four. */
static void uniform(const struct solvent_instruction *in, uint32_t step, int part, int parts) {
    int64_t skipped = in->offset[0] % 4, end = skipped + in->size[0];
    struct share mine = share_of((end + DRAWN - 1) / DRAWN, part, parts);
    float low = from_bits(in->scalar[1]), high = from_bits(in->scalar[2]), width = high - low, *out = in->out[0];
    uint32_t words[DRAWN];
    for (int64_t at = mine.first * DRAWN; at < mine.last * DRAWN; at += DRAWN) {
        int64_t n = end - at < DRAWN ? end - at : DRAWN;
        draw(in->offset[0] - skipped + at, in->scalar[0], step, in->in[0], words);
        INDEPENDENT
        for (int64_t i = at ? 0 : skipped; i < n; i++) out[at + i - skipped] = uniform_of(words[i], low, width);
    }
}

/* scalar: stream, mask of the bits to round away. */
static void dither(const struct solvent_instruction *in, int part, int parts) {
    struct share mine = share_of((in->size[0] + DRAWN - 1) / DRAWN, part, parts);
    const float *x = in->in[0];
    float *out = in->out[0];
    uint32_t words[DRAWN], mask = in->scalar[1];
    for (int64_t at = mine.first * DRAWN; at < mine.last * DRAWN; at += DRAWN) {
        int64_t n = in->size[0] - at < DRAWN ? in->size[0] - at : DRAWN;
        draw(at, in->scalar[0], 0, in->in[1], words);
        INDEPENDENT
        for (int64_t i = 0; i < n; i++) out[at + i] = dithered(x[at + i], words[i], mask);
    }
}

/* Momentum SGD, every operation rounded by itself. in: param, grad, buffer, lr; out: buffer', param'.
 * scalar: momentum, weight decay, nesterov. */
static void sgd(const struct solvent_instruction *in, int part, int parts) {
    struct share mine = share_of(in->size[0], part, parts);
    const float *param = in->in[0], *grad = in->in[1], *buffer = in->in[2];
    float rate = *(const float *)in->in[3], momentum = from_bits(in->scalar[0]), decay = from_bits(in->scalar[1]);
    float *buffer_out = in->out[0], *param_out = in->out[1];
#define SGD_LOOP(gradient, direction) { \
        INDEPENDENT \
        for (int64_t i = mine.first; i < mine.last; i++) { \
            float p = param[i], g = gradient; \
            float b = momentum * buffer[i] + g; \
            buffer_out[i] = canonical(b); \
            param_out[i] = canonical(p - rate * (direction)); \
        } \
    }
    if (in->scalar[1] != 0) {
        if (in->scalar[2]) SGD_LOOP(grad[i] + decay * p, g + momentum * b)
        else SGD_LOOP(grad[i] + decay * p, b)
    } else {
        if (in->scalar[2]) SGD_LOOP(grad[i], g + momentum * b)
        else SGD_LOOP(grad[i], b)
    }
}
