/* conv2d with lanes over output channels. No lane is wasted on short rows, as in weight gradients and small images.
 *
 * Summation order: that of convolution.h.
 *
 * Blocking: that of wide_gemm.h, with the weights as B. The rows of A are windows, which are never gathered: their
 * pixels are broadcast from padded images. Threads take pieces of the output.
 *   for each piece: some images, or a band of rows of one, and some output channels
 *     for each pass of up to WIDE_DEPTH values of k: pad the input channels that the pass is the first to read
 *       for each chunk of output channels: pack the weights into panels of NR columns
 *         for each MR windows
 *           for each panel, and each block of k: the micro-kernel updates an MR x NR tile of the sums
 *     transpose the sums into the output */
enum {
    /* What a chunk and the offsets of its taps leave of the scratch, for a piece's sums and padded images. */
    PIECE_FLOATS = SCRATCH_FLOATS - CHUNK_FLOATS - WIDE_DEPTH,
    PIECE_WINDOWS = 1024, /* enough to pay for packing the weights. More would only leave the caches */
};

/* Into how many parts the output is cut along each axis. */
struct pieces {
    const struct solvent_instruction *in;
    int images, bands, columns;
};

/* A piece as a convolution of its own, and where it lies in a thread's scratch. */
struct piece {
    struct convolution c;
    struct padded_layout padded;
    int64_t ring;        /* input channel i is padded into plane i % ring of its image */
    int64_t windows;     /* of all its images, rounded up to whole tiles */
    float *panels;       /* [panel][k][output channel] */
    int32_t *tap_offset; /* for each k of a pass, from the first pixel of a window */
    float *sums;         /* [panel][window][output channel] */
    float *images;
};

/* The piece of that many images, output rows and output channels, without its place. Its rows have no phases. */
static struct piece measure_piece(struct convolution c, int64_t images, int64_t rows, int64_t outputs) {
    c.images = images, c.out_height = rows, c.outputs = outputs;
    struct piece p = {c, .windows = ceil_div(images * rows * c.out_width, MR) * MR};
    p.ring = min_i64(ceil_div(pass_depth(count_taps(&c)), c.kernel_height * c.kernel_width) + 1, c.channels);
    p.padded.rows = (rows - 1) * c.v.stride + (c.kernel_height - 1) * c.v.dilation + 1;
    p.padded.row_stride = (c.out_width - 1) * c.h.stride + (c.kernel_width - 1) * c.h.dilation + 1;
    p.padded.phase_stride = p.padded.row_stride;
    p.padded.size = p.ring * saturate_floats(saturate_floats(p.padded.rows) * saturate_floats(p.padded.row_stride));
    return p;
}

INLINE int64_t count_sums(const struct piece *p) { return p->windows * ceil_div(p->c.outputs, NR) * NR; }

INLINE int fits_scratch(struct piece p) {
    return count_sums(&p) + p.c.images * saturate_floats(p.padded.size) <= PIECE_FLOATS;
}

/* Pad one input channel of all images into its plane of the ring. */
static void pad_channel(const struct piece *p, int64_t channel) {
    struct convolution plane = p->c;
    plane.h.stride = 1;
    plane.image += channel * plane.height * plane.width;
    float *to = p->images + channel % p->ring * p->padded.rows * p->padded.row_stride;
    for (int64_t image = 0; image < plane.images; image++)
        pad_image(&plane, p->padded, image, 0, 1, to + image * p->padded.size);
}

static void find_ring_offsets(const struct piece *p, struct range terms) {
    const struct convolution *c = &p->c;
    int32_t *offset = p->tap_offset;
    for (int64_t k = terms.first, row = k / c->kernel_width; k < terms.last; row++) {
        int64_t y = row / c->kernel_height % p->ring * p->padded.rows + row % c->kernel_height * c->v.dilation;
        for (int64_t end = min_i64((row + 1) * c->kernel_width, terms.last); k < end; k++)
            *offset++ = (int32_t)(y * p->padded.row_stride + (k - row * c->kernel_width) * c->h.dilation);
    }
}

/* Update a tile with all terms of a pass. `window` has the first pixel of each of its rows. */
INLINE void channels_micro_kernel(const int vectors, const struct piece *p, struct range terms,
                                  const float *const window[MR], const float *panel, float *to) {
    enum { rows = MR };
    const int32_t *tap_offset = p->tap_offset;
    for (int64_t start = 0; start < length_of(terms); start += KC) {
        int64_t end = min_i64(start + KC, length_of(terms));
        int first = terms.first + start == 0, last = terms.first + end == count_taps(&p->c);
        SUM_BLOCK(s, start, end, panel + k * NR + v * LANES, window[i][tap_offset[k]])
        STORE_TILE(s, to, NR, first, last)
    }
}

static __attribute__((noinline)) void channels_tile(int64_t columns, const struct piece *p, struct range terms,
                                                    const float *const window[MR], const float *panel, float *to) {
    prefetch_rows(to, 1, 0, MR * NR);
    if (columns <= LANES) channels_micro_kernel(1, p, terms, window, panel, to);
    else channels_micro_kernel(NR_VECTORS, p, terms, window, panel, to);
}

/* Multiply all windows by the packed chunk. The last tile is filled up with the first windows. */
static void multiply_all_windows(const struct piece *p, struct range columns, struct range terms) {
    const struct convolution *c = &p->c;
    int64_t image = 0, y = 0, x = 0;
    for (int64_t row = 0; row < p->windows; row += MR) {
        const float *window[MR];
        for (int i = 0; i < MR; i++) {
            window[i] = p->images + image * p->padded.size + y * c->v.stride * p->padded.row_stride + x * c->h.stride;
            if (++x == c->out_width) x = 0, y++;
            if (y == c->out_height) y = 0, image++;
            if (image == c->images) image = 0;
        }
        for (int64_t j = columns.first; j < columns.last; j += NR)
            channels_tile(columns.last - j, p, terms, window, p->panels + (j - columns.first) * length_of(terms),
                          p->sums + j * p->windows + row * NR);
    }
}

/* Compute a piece's sums. `weights` are those of its first output channel. */
static void sum_piece(const struct piece *p, const float *weights) {
    int64_t inner = count_taps(&p->c), depth = pass_depth(inner), area = p->c.kernel_height * p->c.kernel_width;
    int chunks = (int)ceil_div(p->c.outputs, CHUNK_FLOATS / NR / depth * NR);
    for (int64_t k = 0, channel = 0; k < inner; k += depth) {
        struct range terms = {k, min_i64(k + depth, inner)};
        for (; channel * area < terms.last; channel++) pad_channel(p, channel);
        find_ring_offsets(p, terms);
        for (int chunk = 0; chunk < chunks; chunk++) {
            struct range columns = partition_by(NR, p->c.outputs, chunk, chunks);
            struct stored_matrix stored = {(const char *)(weights + columns.first * inner + k), length_of(columns),
                                           length_of(terms), inner * F32_BYTES, F32_BYTES};
            pack_stored(F32_BYTES, (struct panels){p->panels, NR}, stored);
            multiply_all_windows(p, columns, terms);
        }
    }
}

static void convolve_piece(const void *context, int part, int parts, float *scratch) {
    const struct pieces *cut = context;
    struct convolution c = convolution_of(cut->in);
    struct range outputs = partition_by(NR, c.outputs, part % cut->columns, cut->columns);
    struct range rows = partition(c.out_height, part / cut->columns % cut->bands, cut->bands);
    struct range images = partition(c.images, part / cut->columns / cut->bands, cut->images);
    struct piece p = measure_piece(c, length_of(images), length_of(rows), length_of(outputs));
    p.c.image += images.first * c.channels * c.height * c.width;
    p.c.v.padding -= rows.first * c.v.stride;
    p.panels = scratch;
    p.tap_offset = (int32_t *)(scratch + CHUNK_FLOATS);
    p.sums = scratch + CHUNK_FLOATS + WIDE_DEPTH;
    p.images = p.sums + count_sums(&p);
    sum_piece(&p, (const float *)cut->in->in[1] + outputs.first * count_taps(&c));
    int64_t plane = c.out_height * c.out_width, positions = length_of(rows) * c.out_width;
    float *out = (float *)cut->in->out[0] + outputs.first * plane + rows.first * c.out_width;
    for (int64_t j = 0; j < p.c.outputs; j += NR)
        for (int64_t i = 0; i < p.c.images; i++)
            transpose_floats(out + ((images.first + i) * c.outputs + j) * plane, plane,
                             p.sums + j * p.windows + i * positions * NR, NR, positions, min_i64(p.c.outputs - j, NR));
}

/* Whether even the smallest piece fits: one row of one image, with one panel. With long steps between pixels, most of
 * the time would go into padding those that no window reads. */
static int fits_channels(const struct convolution *c) {
    enum { LONGEST_STEP = 16 };
    int has_short_steps = c->v.stride <= LONGEST_STEP && c->h.stride <= LONGEST_STEP && c->v.dilation <= LONGEST_STEP &&
                          c->h.dilation <= LONGEST_STEP;
    return c->groups == 1 && has_short_steps && fits_scratch(measure_piece(*c, 1, 1, NR));
}

/* Cut until the pieces fit, and each thread has as many. Cutting windows packs the weights again, and cutting output
 * channels pads the images again. */
static struct pieces cut_into_pieces(const struct solvent_instruction *in, int threads) {
    struct convolution c = convolution_of(in);
    struct pieces cut = {in, 1, 1, 1};
    for (int64_t panels = ceil_div(c.outputs, NR);;) {
        struct piece p = measure_piece(c, ceil_div(c.images, cut.images), ceil_div(c.out_height, cut.bands),
                                       ceil_div(panels, cut.columns) * NR);
        int64_t count = (int64_t)cut.images * cut.bands * cut.columns;
        int is_balanced = count % threads == 0 || count >= 4 * threads;
        int has_one_row = p.c.images * p.c.out_height == 1, has_one_panel = p.c.outputs == NR;
        if (has_one_row && has_one_panel) return cut;
        if (fits_scratch(p) && (p.windows < 2 * PIECE_WINDOWS || has_one_row) && is_balanced) return cut;
        if (has_one_row || (!has_one_panel && p.windows < min_i64(2 * p.c.outputs, 2 * PIECE_WINDOWS))) cut.columns++;
        else if (p.c.images > 1) cut.images++;
        else cut.bands++;
    }
}

static void convolve_channels(const struct solvent_instruction *in, struct solvent_team team) {
    struct pieces cut = cut_into_pieces(in, team.threads);
    solvent_team_run(team, convolve_piece, &cut, cut.images * cut.bands * cut.columns);
}
