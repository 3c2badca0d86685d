/* Softmax and layer norm over rows, with their gradients. size: rows, columns.
 *
 * Summation order: every sum is the 16-lane sum of rows.h. Products are rounded before they are added. Layer norm takes
 * two passes: the mean, then the squared deviations from it.
 *
 * Blocking: threads split the rows. Terms are computed RUN at a time, which does not change their lanes. */

/* scalar: scale, causal flag. size[2]: rows of one matrix. offset: the first row's index in its matrix.
 * out: max, total, probabilities.
 *
 * A row's unmasked part is padded to whole spans. Each stage handles ROW_BLOCK rows, so that their latencies
 * overlap. */
static void softmax(const struct solvent_instruction *in, int part, int parts) {
    enum { ROW_BLOCK = 8 };
    int64_t columns = in->size[1];
    float scale = from_bits(in->scalar[0]);
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t first = assigned.first; first < assigned.last; first += ROW_BLOCK) {
        int64_t rows = clamp(0, assigned.last - first, ROW_BLOCK), unmasked[ROW_BLOCK], padded[ROW_BLOCK];
        float *largest = (float *)in->out[0] + first, *total = (float *)in->out[1] + first, *out[ROW_BLOCK];
        for (int r = 0; r < rows; r++) {
            const float *x = (const float *)in->in[0] + (first + r) * columns;
            float *to = out[r] = (float *)in->out[2] + (first + r) * columns, filler = x[0] * scale;
            unmasked[r] = in->scalar[1] ? clamp(0, (in->offset[0] + first + r) % in->size[2] + 1, columns) : columns;
            padded[r] = clamp(0, (unmasked[r] + SPAN - 1) / SPAN * SPAN, columns);
            INDEPENDENT
            for (int64_t c = 0; c < padded[r]; c++) to[c] = x[c] * scale;
            for (int64_t c = unmasked[r]; c < padded[r]; c++) to[c] = filler;
        }
        for (int r = 0; r < rows; r++) largest[r] = row_maximum(out[r], padded[r]);
        for (int r = 0; r < rows; r++) {
            for (int64_t c = 0; c < padded[r]; c += RUN)
                shifted_exp_run(out[r] + c, largest[r], out[r] + c, clamp(0, padded[r] - c, RUN));
            for (int64_t c = unmasked[r]; c < columns; c++) out[r][c] = 0.0f;
        }
        for (int r = 0; r < rows; r++) total[r] = row_total(out[r], padded[r]);
        for (int r = 0; r < rows; r++) {
            float *to = out[r], sum = total[r];
            /* a total is NaN, or at least 1 and leaves zeros as they are */
            int64_t end = sum == sum ? padded[r] : unmasked[r];
            for (int64_t c = 0; c < end; c++) to[c] = canonical(to[c] / sum);
        }
    }
}

/* in: grad, probabilities. scalar: scale. out: dot, gradient. */
static void softmax_backward(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    float scale = from_bits(in->scalar[0]);
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        const float *grad = (const float *)in->in[0] + r * columns, *p = (const float *)in->in[1] + r * columns;
        float *out = (float *)in->out[1] + r * columns, sums[16] = {0}, products[RUN];
        for (int64_t c = 0; c < columns; c += RUN) {
            int64_t count = columns - c < RUN ? columns - c : RUN;
            INDEPENDENT
            for (int64_t i = 0; i < count; i++) products[i] = grad[c + i] * p[c + i];
            add_to_lanes(sums, products, count);
        }
        float dot = reduce_lanes(sums);
        ((float *)in->out[0])[r] = dot;
        INDEPENDENT
        for (int64_t c = 0; c < columns; c++) out[c] = canonical(((grad[c] - dot) * p[c]) * scale);
    }
}

/* in: x, weight, bias. scalar: epsilon, number of inputs. out: mean, rstd, normalised. */
static void layer_norm(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    float epsilon = from_bits(in->scalar[0]), count = (float)columns;
    const float *weight = in->in[1], *bias = in->in[2];
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        const float *x = (const float *)in->in[0] + r * columns;
        float *out = (float *)in->out[2] + r * columns, sums[16] = {0}, squares[RUN];
        float mean = canonical(row_total(x, columns) / count);
        for (int64_t c = 0; c < columns; c += RUN) {
            int64_t n = columns - c < RUN ? columns - c : RUN;
            INDEPENDENT
            for (int64_t i = 0; i < n; i++) squares[i] = (x[c + i] - mean) * (x[c + i] - mean);
            add_to_lanes(sums, squares, n);
        }
        float variance = reduce_lanes(sums) / count, rstd = canonical(rsqrt_one(variance + epsilon));
        ((float *)in->out[0])[r] = mean;
        ((float *)in->out[1])[r] = rstd;
        if (in->scalar[1] == 3) {
            INDEPENDENT
            for (int64_t c = 0; c < columns; c++) out[c] = canonical(((x[c] - mean) * rstd) * weight[c] + bias[c]);
        } else if (in->scalar[1] == 2) {
            INDEPENDENT
            for (int64_t c = 0; c < columns; c++) out[c] = canonical(((x[c] - mean) * rstd) * weight[c]);
        } else {
            INDEPENDENT
            for (int64_t c = 0; c < columns; c++) out[c] = canonical((x[c] - mean) * rstd);
        }
    }
}

/* in: grad, x, mean, rstd, weight. scalar: number of inputs. out: mean of g, mean of g xhat, gradient of x. */
static void layer_norm_backward(const struct solvent_instruction *in, int part, int parts) {
    int64_t columns = in->size[1];
    int weighted = in->scalar[0] == 5;
    float count = (float)columns;
    const float *weight = in->in[4];
    struct range assigned = partition(in->size[0], part, parts);
    for (int64_t r = assigned.first; r < assigned.last; r++) {
        const float *grad = (const float *)in->in[0] + r * columns, *x = (const float *)in->in[1] + r * columns;
        float mean = ((const float *)in->in[2])[r], rstd = ((const float *)in->in[3])[r];
        float *out = (float *)in->out[2] + r * columns, g_sums[16] = {0}, product_sums[16] = {0}, g[RUN], products[RUN];
        for (int64_t c = 0; c < columns; c += RUN) {
            int64_t n = columns - c < RUN ? columns - c : RUN;
            INDEPENDENT
            for (int64_t i = 0; i < n; i++) {
                g[i] = weighted ? grad[c + i] * weight[c + i] : grad[c + i];
                products[i] = g[i] * ((x[c + i] - mean) * rstd);
            }
            add_to_lanes(g_sums, g, n);
            add_to_lanes(product_sums, products, n);
        }
        float g_mean = canonical(reduce_lanes(g_sums) / count),
              product_mean = canonical(reduce_lanes(product_sums) / count);
        ((float *)in->out[0])[r] = g_mean;
        ((float *)in->out[1])[r] = product_mean;
        INDEPENDENT
        for (int64_t c = 0; c < columns; c++) {
            float weighted_grad = weighted ? grad[c] * weight[c] : grad[c];
            float rest = (weighted_grad - g_mean) - ((x[c] - mean) * rstd) * product_mean;
            out[c] = canonical(rest * rstd);
        }
    }
}
