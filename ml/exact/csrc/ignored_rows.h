/* A shortcut for the rows of a frozen output layer whose labels are negative, such as prompts (ml/exact/loss_loops.py):
 *
 *   L = log_softmax(X W)    losses = nll(L, labels)    dX = log_softmax_backward(nll_backward(labels), L) W2
 *
 * Only the losses and dX are kept. Both matmuls write +0 into such rows, which changes no bit of either:
 *
 * 1. The row's loss is NaN whatever L is, and nll_backward gives +0 throughout.
 * 2. If X and W are at most 2^32 in magnitude, the logits are below 2^100. So L is finite and at most 0, as it is for
 *    logits of +0. In both cases the logits' gradient is +0 - exp(L) * +0 = +0.
 * 3. If W2 is finite too, each sum of dX starts at +0, adds zeros, and stays +0.
 *
 * The matmuls read a copy of the labels, which guard_labels sets to 0 unless each factor is within that bound. */
enum { SHORTEST_GAP = 48 }; /* skipping fewer rows does not pay for packing the weights again */

/* The next rows from `row` on that must be computed, with the short gaps between them. */
static struct range next_labelled(const int32_t *labels, int64_t row, int64_t rows) {
    while (row < rows && labels[row] < 0) row++;
    struct range labelled = {row, row};
    for (; row < rows && row < labelled.last + SHORTEST_GAP; row++)
        if (labels[row] >= 0) labelled.last = row + 1;
    return labelled;
}

/* Whether all numbers are below 2^32 in magnitude. Their upper two bytes decide that. */
INLINE int are_bounded(const char *numbers, int64_t count, const int bytes) {
    uint16_t largest = 0;
    for (int64_t i = 1; i <= count; i++) {
        uint16_t upper;
        memcpy(&upper, numbers + i * bytes - 2, 2);
        upper &= 0x7fff;
        largest = upper > largest ? upper : largest;
    }
    return largest < to_bits(0x1p32f) >> 16;
}

/* in: labels, a factor. size: their elements. scalar[2]: whether the factor is bfloat16. out: the labels, in place. */
static void guard_labels(const struct solvent_instruction *in, int part) {
    if (part > 0) return;
    struct range labelled = next_labelled(in->in[0], 0, in->size[0]);
    int skips = labelled.last - labelled.first + SHORTEST_GAP <= in->size[0];
    if (skips) skips = in->scalar[2] ? are_bounded(in->in[1], in->size[1], 2) : are_bounded(in->in[1], in->size[1], 4);
    if (!skips) memset(in->out[0], 0, (size_t)in->size[0] * sizeof(int32_t));
}
