/* A fast path for maps that end with Adam's update (ml/capture/optim/updates.py). It is twice as fast as running the
 * steps one by one.
 *
 * Blocking: that of map.h. Order: the 13 operations of ADAM, each rounded separately. There is no reduction. */
enum { ADAM_STEPS = 13 };

/* A row of ADAM is an opcode and its operands. An operand is the number of an earlier row, or one of these inputs. */
enum {
    GRADIENT = ADAM_STEPS,
    MEAN,
    VARIANCE,
    PARAMETER,
    ONE_MINUS_BETA1,
    ONE_MINUS_BETA2,
    BETA2,
    BIAS_CORRECTION, /* sqrt(1 - beta2^t) */
    EPSILON,
    STEP_SIZE, /* lr / (1 - beta1^t) */
    ADAM_OPERANDS,
};
static const int8_t ADAM[ADAM_STEPS][3] = {
    {MAP_SUB_F32, GRADIENT, MEAN},
    {MAP_MUL_F32, ONE_MINUS_BETA1, 0},
    {MAP_ADD_F32, MEAN, 1},
    {MAP_MUL_F32, ONE_MINUS_BETA2, GRADIENT},
    {MAP_MUL_F32, 3, GRADIENT},
    {MAP_MUL_F32, BETA2, VARIANCE},
    {MAP_ADD_F32, 5, 4},
    {MAP_SQRT_F32, 6},
    {MAP_DIV_F32, 7, BIAS_CORRECTION},
    {MAP_ADD_F32, 8, EPSILON},
    {MAP_DIV_F32, 2, 9},
    {MAP_MUL_F32, STEP_SIZE, 10},
    {MAP_SUB_F32, PARAMETER, 11},
};

/* Whether a program ends with ADAM, and outputs only its moments or parameter. If so, slot[] has each operand's
 * slot. */
static int matches_adam(const int32_t *program, int steps, const int32_t *outputs, int count,
                        int32_t slot[ADAM_OPERANDS]) {
    if (steps < ADAM_STEPS) return 0;
    for (int k = 0; k < ADAM_OPERANDS; k++) slot[k] = -1;
    for (int s = 0; s < ADAM_STEPS; s++) {
        const int32_t *step = program + 5 * (steps - ADAM_STEPS + s);
        if (step[0] != ADAM[s][0]) return 0;
        for (int operand = 1; operand <= (step[0] == MAP_SQRT_F32 ? 1 : 2); operand++) {
            int32_t *known = slot + ADAM[s][operand];
            if (*known < 0) *known = step[1 + operand];
            if (*known != step[1 + operand]) return 0;
        }
        slot[s] = step[1];
    }
    /* Slots are numbered in the order of their steps. No input may come from ADAM's own, which are not stored. */
    for (int k = GRADIENT; k < ADAM_OPERANDS; k++)
        if (slot[k] >= slot[0]) return 0;
    for (int k = 0; k < count; k++) {
        int32_t output = outputs[2 * k];
        if (output != slot[2] && output != slot[6] && output != slot[ADAM_STEPS - 1]) return 0;
    }
    return 1;
}

static void adam(const void *const slots[], const int32_t slot[ADAM_OPERANDS], int64_t n) {
    const float *gradient = slots[slot[GRADIENT]], *mean = slots[slot[MEAN]], *variance = slots[slot[VARIANCE]];
    const float *parameter = slots[slot[PARAMETER]], *one_minus_beta1 = slots[slot[ONE_MINUS_BETA1]],
                *one_minus_beta2 = slots[slot[ONE_MINUS_BETA2]];
    const float *beta2 = slots[slot[BETA2]], *bias_correction = slots[slot[BIAS_CORRECTION]],
                *epsilon = slots[slot[EPSILON]];
    const float *step_size = slots[slot[STEP_SIZE]];
    float *mean_out = (float *)slots[slot[2]], *variance_out = (float *)slots[slot[6]];
    float *out = (float *)slots[slot[ADAM_STEPS - 1]];
    INDEPENDENT
    for (int64_t i = 0; i < n; i++) {
        float g = gradient[i], m = mean[i] + one_minus_beta1[i] * (g - mean[i]);
        float v = beta2[i] * variance[i] + one_minus_beta2[i] * g * g;
        mean_out[i] = m;
        variance_out[i] = v;
        out[i] = parameter[i] - step_size[i] * (m / (sqrtf(v) / bias_correction[i] + epsilon[i]));
    }
}
