/* Momentum SGD.
 *
 * Order: each operation is rounded separately. There is no reduction. An output may alias an input at the same
 * index. */
struct sgd {
    const float *parameter, *gradient, *buffer;
    float *buffer_out, *parameter_out;
    float rate, momentum, decay;
    int has_decay, is_nesterov;
};

/* Update the n <= LANES elements from i on. */
INLINE void sgd_lanes(const int in_double, struct sgd s, int64_t i, const int64_t n) {
    lanes parameter = load_first(s.parameter + i, n);
    lanes gradient = load_first(s.gradient + i, n);
    if (s.has_decay) gradient += times(in_double, broadcast(s.decay), parameter);
    lanes buffer = times(in_double, broadcast(s.momentum), load_first(s.buffer + i, n)) + gradient;
    lanes direction = s.is_nesterov ? gradient + times(in_double, broadcast(s.momentum), buffer) : buffer;
    parameter -= times(in_double, broadcast(s.rate), direction);
    store_first(s.buffer_out + i, canonical_lanes(buffer), n);
    store_first(s.parameter_out + i, canonical_lanes(parameter), n);
}

/* Update whole vectors. Constant options keep their branches out of the loop. */
INLINE void sgd_vectors(const int has_decay, const int is_nesterov, struct sgd s, int64_t first, int64_t last) {
    s.has_decay = has_decay;
    s.is_nesterov = is_nesterov;
    for (int64_t i = first; i < last; i += LANES) {
        if (__builtin_expect(has_tiny(load(s.buffer + i)), 0)) sgd_lanes(1, s, i, LANES);
        else sgd_lanes(0, s, i, LANES);
    }
}

/* in: parameter, gradient, buffer, learning rate. out: buffer, parameter. scalar: momentum, weight decay, nesterov. */
static void sgd(const struct solvent_instruction *in, int part, int parts) {
    struct sgd s = {
        .parameter = in->in[0],
        .gradient = in->in[1],
        .buffer = in->in[2],
        .buffer_out = in->out[0],
        .parameter_out = in->out[1],
        .rate = *(const float *)in->in[3],
        .momentum = from_bits(in->scalar[0]),
        .decay = from_bits(in->scalar[1]),
        .has_decay = in->scalar[1] != 0,
        .is_nesterov = in->scalar[2] != 0,
    };
    struct range assigned = partition_by(LANES, in->size[0], part, parts);
    int64_t end = assigned.last - assigned.last % LANES;
    if (s.is_nesterov) sgd_vectors(s.has_decay, 1, s, assigned.first, end);
    else if (s.has_decay) sgd_vectors(1, 0, s, assigned.first, end);
    else sgd_vectors(0, 0, s, assigned.first, end);
    if (end < assigned.last) sgd_lanes(0, s, end, assigned.last - end);
}
