/* Updates of a few rows or columns of a state tensor, in place (ml/exact/row_updates.py).
 *
 * out[0] is the tensor. scalar[0] says that it is settled: it has no NaN but the canonical one and, for add_rows, no
 * -0. Then the other elements already have the bits that the plain operators would give them.
 *
 * Summation order: that of scatter_rows, and then one addition.
 *
 * Blocking: none. Threads split the rows, or in add_rows the columns. */

/* The shortest range that holds all true ones of n conditions, which are `stride` apart. */
INLINE struct range find_selected(const int32_t *condition, int64_t stride, int64_t n) {
    if (stride == 0) return (struct range){0, *condition != 0 ? n : 0};
    struct range selected = {0, n};
    while (selected.first < n && condition[selected.first * stride] == 0) selected.first++;
    while (selected.last > selected.first && condition[(selected.last - 1) * stride] == 0) selected.last--;
    return selected;
}

/* select(condition, x, tensor). in, size and stride: the condition and x, as in a map. */
static void select_rows(const struct solvent_instruction *in, int part, int parts) {
    int last = in->rank - 1;
    int64_t n = in->size[last], condition_stride = in->stride[0][last], x_stride = in->stride[1][last];
    struct range assigned = partition(row_count(in), part, parts), selected = {0, 0};
    struct cursor at = seek(in, assigned.first);
    const int32_t *searched = NULL;
    for (int64_t row = assigned.first; row < assigned.last; row++, advance(in, &at)) {
        const int32_t *condition = (const int32_t *)in->in[0] + at.offset[0];
        const float *x = (const float *)in->in[1] + at.offset[1];
        float *out = (float *)in->out[0] + row * n;
        if (!in->scalar[0]) copy_words(out, out, n, 1);
        if (condition != searched) selected = find_selected(condition, condition_stride, n);
        searched = condition;
        for (int64_t i = selected.first; i < selected.last; i++)
            if (condition[i * condition_stride] != 0) out[i] = canonical(x[i * x_stride]);
    }
}

/* Add the n floats at `terms` to those at `sums`. */
INLINE void add_floats(float *sums, const float *terms, int64_t n) {
    INDEPENDENT
    for (int64_t c = 0; c < n; c++) sums[c] = canonical(sums[c] + terms[c]);
}

/* add(tensor, scatter_rows(rows, index)). in and size: as in scatter_rows. out[1] is the scatter's buffer, of which
 * only the indexed rows are used.
 *
 * A sum that starts at +0 is never -0, and neither is its sum with any number. So adding +0 before or after it changes
 * nothing. */
static void add_rows(const struct solvent_instruction *in, int part, int parts) {
    int64_t places = in->size[0], columns = in->size[1], rows = in->size[2];
    struct range assigned = partition(columns, part, parts);
    int64_t n = length_of(assigned);
    const float *terms = (const float *)in->in[0] + assigned.first;
    const int32_t *index = in->in[1];
    float *tensor = (float *)in->out[0] + assigned.first, *sums = (float *)in->out[1] + assigned.first;
    for (int64_t row = 0; row < rows && !in->scalar[0]; row++)
        for (int64_t at = row * columns; at < row * columns + n; at++) tensor[at] = canonical(tensor[at] + 0.0f);
    for (int64_t p = 0; p < places; p++)
        if (index[p] >= 0 && index[p] < rows) memset(sums + index[p] * columns, 0, (size_t)n * sizeof(float));
    for (int64_t p = 0; p < places; p++)
        if (index[p] >= 0 && index[p] < rows) add_floats(sums + index[p] * columns, terms + p * columns, n);
    for (int64_t p = 0; p < places; p++) {
        if (index[p] < 0 || index[p] >= rows) continue;
        add_floats(tensor + index[p] * columns, sums + index[p] * columns, n);
        memset(sums + index[p] * columns, 0, (size_t)n * sizeof(float)); /* the index may occur again */
    }
}
