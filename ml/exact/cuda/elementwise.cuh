/* Fill, random numbers, SGD and the untuned operators. A thread computes one element, or four random ones. Each
 * operation is rounded separately, in the same order as on the CPU. */

INLINE uint32_t word_of(uint32_t bits, uint32_t is_float) {
    return is_float ? to_bits(canonical(from_bits(bits))) : bits;
}

KERNEL solvent_fill(record in, pass on) {
    int64_t at = element();
    if (at < in.size[0]) output<uint32_t>(in, 0)[at] = in.scalar[0];
}

/* Operators of elements.h: a kernel for each output, in order. */
#define ONE_ELEMENT(code, name) \
    case code: bits = element_##name(&in, number, at, *on.step); break;
#define OUTPUT_KERNEL(number_of) \
    KERNEL solvent_output##number_of(record in, pass on) { \
        const int number = number_of; \
        int64_t at = element(); \
        uint32_t bits = 0; \
        if (at >= in.size[number]) return; \
        switch (in.op) { ELEMENTS(ONE_ELEMENT) } \
        output<uint32_t>(in, number)[at] = word_of(bits, in.scalar[number]); \
    }
OUTPUT_KERNEL(0)
OUTPUT_KERNEL(1)
OUTPUT_KERNEL(2)
OUTPUT_KERNEL(3)

/* A thread draws the four numbers of one counter. offset: the first element's index in the stream. */
KERNEL solvent_uniform(record in, pass on) {
    int64_t group = in.offset[0] / 4 + element(), at = group * 4 - in.offset[0];
    if (at >= in.size[0]) return;
    float low = from_bits(in.scalar[1]), width = from_bits(in.scalar[2]) - low;
    uint32_t c[4] = {(uint32_t)group, (uint32_t)(group >> 32), in.scalar[0], *on.step};
    philox(c, input<uint32_t>(in, 0)[0], input<uint32_t>(in, 0)[1]);
    for (int i = 0; i < 4; i++)
        if (at + i >= 0 && at + i < in.size[0]) output<float>(in, 0)[at + i] = uniform_of(c[i], low, width);
}

/* A thread dithers the four elements of one counter. The step is not part of the counter. */
KERNEL solvent_dither(record in, pass on) {
    int64_t group = element();
    if (group * 4 >= in.size[0]) return;
    uint32_t c[4] = {(uint32_t)group, (uint32_t)(group >> 32), in.scalar[0], 0};
    philox(c, input<uint32_t>(in, 1)[0], input<uint32_t>(in, 1)[1]);
    for (int64_t i = group * 4, end = i + 4; i < end && i < in.size[0]; i++)
        output<float>(in, 0)[i] = dithered(input<float>(in, 0)[i], c[i % 4], in.scalar[1]);
}

/* in: param, grad, buffer, lr; out: buffer', param'. scalar: momentum, weight decay, nesterov. */
KERNEL solvent_sgd(record in, pass on) {
    int64_t at = element();
    if (at >= in.size[0]) return;
    float p = input<float>(in, 0)[at], g = input<float>(in, 1)[at], rate = input<float>(in, 3)[0];
    float momentum = from_bits(in.scalar[0]), decay = from_bits(in.scalar[1]);
    if (in.scalar[1] != 0) g = g + decay * p;
    float b = momentum * input<float>(in, 2)[at] + g;
    float direction = in.scalar[2] ? g + momentum * b : b;
    output<float>(in, 0)[at] = canonical(b);
    output<float>(in, 1)[at] = canonical(p - rate * direction);
}
