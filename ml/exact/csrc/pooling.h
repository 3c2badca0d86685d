/* Max pooling and its gradient.
 *
 * Order: a window's taps are compared in row-major order, and the first maximum gives the index. A pixel's gradient
 * starts at +0, and adds the windows that chose it in row-major order.
 *
 * Blocking: threads split the planes (images times channels). Interior windows are vectorized, up to RUN at a time. */

/* Pool n interior windows, tap by tap in the order of `pool_window`. `from` has the first pixel of each. They may span
 * several rows, since one row of a small image would not fill a vector. */
INLINE void pool_run(const struct solvent_instruction *in, const float *x, int32_t first, const int32_t *restrict from,
                     int64_t n, float *restrict values, int32_t *restrict indices) {
    const int64_t width = in->stride[0][1], *v = in->stride[2], *h = in->stride[3];
    x += first;
    INDEPENDENT
    for (int64_t t = 0; t < n; t++) values[t] = x[from[t]];
    for (int64_t t = 0; t < n; t++) indices[t] = from[t];
    for (int64_t a = 0; a < v[2]; a++)
        for (int64_t b = a == 0; b < h[2]; b++) {
            int32_t tap = (int32_t)(a * v[3] * width + b * h[3]);
            INDEPENDENT
            for (int64_t t = 0; t < n; t++) {
                int32_t index = from[t] + tap;
                float value = x[index], best = values[t];
                indices[t] = value > best ? index : indices[t];
                values[t] = maximum(best, value);
            }
        }
    INDEPENDENT
    for (int64_t t = 0; t < n; t++) {
        indices[t] = first + (values[t] == values[t] ? indices[t] : from[t]);
        values[t] = canonical(values[t]);
    }
}

/* The windows along an axis that lie within the image. */
static struct range windows_within(const int64_t *axis, int64_t size, int64_t windows) {
    int64_t first = axis[1] > 0 ? (axis[1] + axis[0] - 1) / axis[0] : 0,
            last_start = size + axis[1] - (axis[2] - 1) * axis[3] - 1;
    int64_t last = last_start < 0 ? 0 : last_start / axis[0] + 1;
    if (last > windows) last = windows;
    return (struct range){first > last ? last : first, last};
}

/* size: output shape (planes, height, width). stride[0]: image height and width.
 * stride[2] and stride[3]: stride, leading padding, kernel size and dilation, along height and width.
 * out: each window's maximum, and its index in the plane. */
static void max_pool(const struct solvent_instruction *in, int part, int parts) {
    int64_t height = in->stride[0][0], width = in->stride[0][1], out_height = in->size[1], out_width = in->size[2];
    const int64_t *v = in->stride[2], *h = in->stride[3];
    struct range assigned = partition(in->size[0], part, parts);
    struct range rows = windows_within(v, height, out_height), columns = windows_within(h, width, out_width);
    int64_t inner_columns = columns.last - columns.first,
            rows_per_run = inner_columns == out_width && inner_columns < RUN ? RUN / inner_columns : 1;
    int32_t from[RUN];
    for (int64_t t = 0; t < RUN && inner_columns > 0; t++)
        from[t] =
            (int32_t)(inner_columns < RUN ? t / inner_columns * v[0] * width + t % inner_columns * h[0] : t * h[0]);
    for (int64_t plane = assigned.first; plane < assigned.last; plane++) {
        const float *x = (const float *)in->in[0] + plane * height * width;
        float *values = (float *)in->out[0] + plane * out_height * out_width;
        int32_t *indices = (int32_t *)in->out[1] + plane * out_height * out_width;
        for (int64_t i = 0, done; i < out_height; i += done, values += done * out_width, indices += done * out_width) {
            int within = i >= rows.first && i < rows.last;
            int64_t left = within ? columns.first : out_width, right = within ? columns.last : out_width;
            done = !within ? 1 : rows.last - i < rows_per_run ? rows.last - i : rows_per_run;
            for (int64_t j = 0; j < left; j++) pool_window(in, x, i, j, values + j, indices + j);
            int64_t count = done * (right - left), corner = (i * v[0] - v[1]) * width - h[1];
            for (int64_t t = 0; t < count; t += RUN)
                pool_run(in, x, (int32_t)(corner + (left + t) * h[0]), from, count - t < RUN ? count - t : RUN,
                         values + left + t, indices + left + t);
            for (int64_t j = right; j < out_width; j++) pool_window(in, x, i, j, values + j, indices + j);
        }
    }
}

/* size: input shape (planes, height, width). stride[0]: height and width of the gradient.
 * stride[2] and stride[3]: as in max_pool. in: gradient, indices. */
static void max_pool_backward(const struct solvent_instruction *in, int part, int parts) {
    int64_t height = in->size[1], width = in->size[2], columns = in->stride[0][1], count = in->stride[0][0] * columns;
    const int64_t *v = in->stride[2], *h = in->stride[3];
    struct range assigned = partition(in->size[0], part, parts);
    double inverse = 1.0 / (double)width; /* replaces a division; its error is far below the added 0.5 */
    for (int64_t plane = assigned.first; plane < assigned.last; plane++) {
        const float *grad = (const float *)in->in[0] + plane * count;
        const int32_t *indices = (const int32_t *)in->in[1] + plane * count;
        float *out = (float *)in->out[0] + plane * height * width;
        memset(out, 0, (size_t)(height * width) * sizeof(float));
        for (int64_t w = 0, top = -v[1]; w < count; top += v[0])
            for (int64_t left = -h[1], end = w + columns; w < end; w++, left += h[0]) {
                if (indices[w] < 0 || indices[w] >= height * width) continue;
                int64_t row = (int64_t)((indices[w] + 0.5) * inverse), y = row - top,
                        x = indices[w] - row * width - left;
                if (y < 0 || y > (v[2] - 1) * v[3] || x < 0 || x > (h[2] - 1) * h[3])
                    continue; /* outside this window */
                out[indices[w]] = canonical(out[indices[w]] + grad[w]);
            }
    }
}
