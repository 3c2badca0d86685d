/* map: a fused program of element-wise operations.
 *
 * Order: the program's steps in sequence, each rounded separately. There is no reduction.
 *
 * Blocking: the whole program runs on RUN elements at a time, so that intermediate values stay in the L1 cache.
 *
 * in->code holds:
 *   the numbers of slots, constants and steps
 *   the bits of each constant
 *   for each output: its slot, and 1 if it is f32
 *   for each step: its opcode (index into CODES of operators_map.py), the slot written, and three slots read */

/* Elements [first, first + n) of the broadcast output, read from an input through its strides. */
static void gather(const struct solvent_instruction *in, int input, int64_t first, int64_t n, uint32_t *to) {
    const uint32_t *from = in->in[input];
    const int64_t *stride = in->stride[input];
    int64_t index[SOLVENT_RANK], offset = 0, rest = first;
    int last = in->rank - 1;
    for (int d = last; d >= 0; d--) {
        index[d] = rest % in->size[d];
        rest /= in->size[d];
        offset += index[d] * stride[d];
    }
    for (int64_t done = 0; done < n;) {
        int64_t run = in->size[last] - index[last], step = stride[last];
        if (run > n - done) run = n - done;
        uint32_t same = from[offset];
        if (step == 1) memcpy(to + done, from + offset, (size_t)run * 4);
        else if (step == 0)
            for (int64_t i = 0; i < run; i++) to[done + i] = same;
        else
            for (int64_t i = 0; i < run; i++) to[done + i] = from[offset + i * step];
        done += run;
        offset -= index[last] * step;
        index[last] = 0;
        for (int d = last - 1; d >= 0; d--) {
            offset += stride[d];
            if (++index[d] < in->size[d]) break;
            offset -= in->size[d] * stride[d];
            index[d] = 0;
        }
    }
}

#define MAP_LOOP(code, type, from, expression) \
    case code: { \
        const from *a = read[0], *b = read[1]; \
        type *out = to; \
        (void)b; \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { \
            from x = a[i], y = b[i]; \
            (void)y; \
            out[i] = expression; \
        } \
        break; \
    }
#define MAP_UNARY(code, type, from, expression) \
    case code: { \
        const from *a = read[0]; \
        type *out = to; \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { \
            from x = a[i]; \
            out[i] = expression; \
        } \
        break; \
    }

static void map_step(int code, const void *const read[3], void *to, int64_t n) {
    function_run *function = function_of(code);
    if (function != NULL) {
        function(read[0], to, n);
        return;
    }
    switch (code) {
        MAP_OPERATIONS(MAP_LOOP, MAP_UNARY)
        case MAP_SELECT_F32:
        case MAP_SELECT_I32: {
            const int32_t *condition = read[0];
            const uint32_t *a = read[1], *b = read[2];
            uint32_t *out = to;
            INDEPENDENT
            for (int64_t i = 0; i < n; i++) out[i] = condition[i] != 0 ? a[i] : b[i];
            break;
        }
        default: break;
    }
}

/* Whether an input has the output's shape and layout, so that it can be read in place. */
static int is_contiguous(const struct solvent_instruction *in, int input) {
    int64_t step = 1;
    for (int d = in->rank - 1; d >= 0; d--) {
        if (in->size[d] != 1 && in->stride[input][d] != step) return 0;
        step *= in->size[d];
    }
    return 1;
}

/* Outputs are written at the end of each block, so they may alias inputs. */
static void map_fused(const struct solvent_instruction *in, int part, int parts, float *scratch) {
    int slots = in->code[0], constants = in->code[1], steps = in->code[2], inputs = in->inputs;
    const int32_t *bits = in->code + 3, *outputs = bits + constants, *program = outputs + 2 * in->outputs;
    int64_t total = 1, is_scalar[SOLVENT_INPUTS], contiguous[SOLVENT_INPUTS];
    for (int d = 0; d < in->rank; d++) total *= in->size[d];
    struct range assigned = partition((total + 15) / 16, part, parts);
    int64_t first = assigned.first * 16, end = assigned.last * 16 < total ? assigned.last * 16 : total;
    const void *slot[MAP_SLOTS];
    int32_t operands[ADAM_OPERANDS];
    int generic_steps = matches_adam(program, steps, outputs, in->outputs, operands) ? steps - ADAM_STEPS : steps;
    /* If the last step is a function of functions.h and gives the only output, it writes there directly. */
    int direct = steps > 0 && in->outputs == 1 && outputs[0] == program[5 * steps - 4] &&
                 function_of(program[5 * steps - 5]) != NULL;
    for (int k = 0; k < slots; k++) slot[k] = scratch + k * RUN;
    for (int k = 0; k < inputs; k++) {
        contiguous[k] = is_contiguous(in, k);
        is_scalar[k] = 1;
        for (int d = 0; d < in->rank; d++) is_scalar[k] &= in->stride[k][d] == 0 || in->size[d] == 1;
        if (is_scalar[k] && !contiguous[k])
            for (int i = 0; i < RUN; i++) ((uint32_t *)slot[k])[i] = *(const uint32_t *)in->in[k];
    }
    for (int k = 0; k < constants; k++)
        for (int i = 0; i < RUN; i++) ((uint32_t *)slot[inputs + k])[i] = (uint32_t)bits[k];
    for (int64_t at = first; at < end; at += RUN) {
        int64_t n = end - at < RUN ? end - at : RUN;
        for (int k = 0; k < inputs; k++) {
            if (contiguous[k]) slot[k] = (const uint32_t *)in->in[k] + at;
            else if (!is_scalar[k]) gather(in, k, at, n, (uint32_t *)slot[k]);
        }
        for (int s = 0; s < generic_steps; s++) {
            const int32_t *step = program + 5 * s;
            const void *read[3] = {slot[step[2]], slot[step[3]], slot[step[4]]};
            map_step(step[0], read, direct && s == steps - 1 ? (float *)in->out[0] + at : (void *)slot[step[1]], n);
        }
        if (generic_steps < steps) adam(slot, operands, n);
        for (int k = 0; k < in->outputs && !direct; k++) {
            if (!outputs[2 * k + 1]) {
                memcpy((uint32_t *)in->out[k] + at, slot[outputs[2 * k]], (size_t)n * 4);
                continue;
            }
            const float *from = slot[outputs[2 * k]];
            float *out = (float *)in->out[k] + at;
            INDEPENDENT
            for (int64_t i = 0; i < n; i++) out[i] = canonical(from[i]);
        }
    }
}
