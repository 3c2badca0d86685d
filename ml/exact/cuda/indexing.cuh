/* Padding, concatenation, gather and scatter of rows, and max pooling.
 *
 * Summation order: from +0, scatter_rows adds by ascending position, and max_pool_backward by window in row-major
 * order.
 *
 * Blocking: a thread writes one element, except in scatter_rows. */

/* stride[0]: leading padding. stride[1]: dilation. stride[2]: input shape. scalar: fill bits, 1 for f32. */
KERNEL solvent_pad(record in, pass on) {
    int64_t at = element(), rest = at, offset = 0, stride = 1;
    if (at >= elements(in)) return;
    bool inside = true;
    for (int d = in.rank - 1; d >= 0; d--) {
        int64_t index = rest % in.size[d] - in.stride[0][d];
        rest /= in.size[d];
        if (index < 0 || index % in.stride[1][d] != 0 || index / in.stride[1][d] >= in.stride[2][d]) inside = false;
        else offset += index / in.stride[1][d] * stride;
        stride *= in.stride[2][d];
    }
    output<uint32_t>(in, 0)[at] = inside ? word_of(input<uint32_t>(in, 0)[offset], in.scalar[1]) : in.scalar[0];
}

/* size: rows; stride[k][0]: elements of a row of input k. scalar: 1 for f32. */
KERNEL solvent_concat(record in, pass on) {
    int64_t at = element(), width = 0;
    for (int k = 0; k < in.inputs; k++) width += in.stride[k][0];
    if (at >= in.size[0] * width) return;
    int64_t row = at / width, column = at % width;
    int k = 0;
    for (; column >= in.stride[k][0]; k++) column -= in.stride[k][0];
    output<uint32_t>(in, 0)[at] = word_of(input<uint32_t>(in, k)[row * in.stride[k][0] + column], in.scalar[0]);
}

/* size: indices, columns, rows of the table. */
KERNEL solvent_take_rows(record in, pass on) {
    int64_t at = element(), columns = in.size[1];
    if (at >= in.size[0] * columns) return;
    int64_t row = input<int32_t>(in, 1)[at / columns];
    bool is_valid = row >= 0 && row < in.size[2];
    output<float>(in, 0)[at] =
        is_valid ? canonical(input<float>(in, 0)[row * columns + at % columns]) : from_bits(0x7fc00000u);
}

KERNEL solvent_clear_rows(record in, pass on) {
    int64_t at = element();
    if (at < in.size[2] * in.size[1]) output<float>(in, 0)[at] = 0.0f;
}

/* Runs after solvent_clear_rows. Each sum is sequential, so threads divide only the outputs: a thread has one column of
 * the rows that are equal modulo SCATTER_SHARES. */
enum { SCATTER_SHARES = 256 };
KERNEL solvent_scatter_rows(record in, pass on) {
    int64_t columns = in.size[1];
    auto [column, share] = locate_thread(columns);
    if (column >= columns) return;
    for (int64_t p = 0; p < in.size[0]; p++) {
        int32_t row = input<int32_t>(in, 1)[p];
        if ((uint32_t)row % SCATTER_SHARES != (uint32_t)share || row < 0 || row >= in.size[2]) continue;
        float *sum = output<float>(in, 0) + row * columns + column;
        *sum = canonical(*sum + input<float>(in, 0)[p * columns + column]);
    }
}

/* size: rows, columns. */
KERNEL solvent_nll_backward(record in, pass on) {
    int64_t at = element();
    if (at >= in.size[0] * in.size[1]) return;
    float value = canonical(from_bits(to_bits(input<float>(in, 0)[0]) ^ 0x80000000u));
    output<float>(in, 0)[at] = at % in.size[1] == input<int32_t>(in, 1)[at / in.size[1]] ? value : 0.0f;
}

/* See ml/exact/csrc/pooling.h for the layout of both. */
KERNEL solvent_max_pool(record in, pass on) {
    int64_t at = element(), plane = in.size[1] * in.size[2];
    if (at >= elements(in)) return;
    const float *x = input<float>(in, 0) + at / plane * in.stride[0][0] * in.stride[0][1];
    int64_t row = at % plane / in.size[2], column = at % in.size[2];
    pool_window(&in, x, row, column, output<float>(in, 0) + at, output<int32_t>(in, 1) + at);
}

/* The windows [first, last] along one axis that reach a pixel. */
struct window_range {
    int64_t first, last;
};
INLINE struct window_range windows_over(int64_t pixel, int64_t count, const int64_t *axis) {
    int64_t high = pixel + axis[1], low = high - (axis[2] - 1) * axis[3];
    struct window_range windows = {low <= 0 ? 0 : (low + axis[0] - 1) / axis[0], high / axis[0]};
    if (windows.last >= count) windows.last = count - 1;
    return windows;
}

/* A pixel sums the gradients of the windows whose maximum it was. */
KERNEL solvent_max_pool_backward(record in, pass on) {
    int64_t at = element(), plane = in.size[1] * in.size[2], rows = in.stride[0][0], columns = in.stride[0][1];
    if (at >= elements(in)) return;
    int64_t index = at % plane, from = at / plane * rows * columns;
    struct window_range vertical = windows_over(index / in.size[2], rows, in.stride[2]);
    struct window_range horizontal = windows_over(index % in.size[2], columns, in.stride[3]);
    float sum = 0.0f;
    for (int64_t i = vertical.first; i <= vertical.last; i++)
        for (int64_t j = horizontal.first; j <= horizontal.last; j++) {
            int64_t window = from + i * columns + j;
            if (input<int32_t>(in, 1)[window] == index) sum = canonical(sum + input<float>(in, 0)[window]);
        }
    output<float>(in, 0)[at] = sum;
}
