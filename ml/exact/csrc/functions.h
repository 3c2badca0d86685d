/* Unary functions over arrays of floats. Their definitions are slow (approximations.h, exact.h), so a fast estimate
 * comes first (estimates.h). If both ends of its interval round to the same float, that is the result (Ziv 1991). Other
 * arguments, and those outside the estimate's domain, fall back to the definition.
 *
 * Blocking: up to RUN elements a call, estimated SPAN at a time. There is no reduction. */
enum { RUN = 256 };
typedef void function_run(const float *x, float *out, int64_t n);

/* Columns: opcode, name, definition, the estimate's domain, and the magnitude at which the result saturates (or 0). */
#define FUNCTIONS(FUNCTION) \
    FUNCTION(MAP_EXP_F32, exp, exp_one, x == x, 104.0f) \
    FUNCTION(MAP_LOG_F32, log, log_one, (x > 0.0f) & (x < INFINITY), 0.0f) \
    FUNCTION(MAP_SIGMOID_F32, sigmoid, sigmoid_one, x == x, 104.0f) \
    FUNCTION(MAP_TANH_F32, tanh, tanh_one, x == x, 20.0f) \
    FUNCTION(MAP_SIN_F32, sin, sin_one, magnitudes(x) < TRIG_DOMAIN, 0.0f) \
    FUNCTION(MAP_COS_F32, cos, cos_one, magnitudes(x) < TRIG_DOMAIN, 0.0f) \
    FUNCTION(MAP_ERF_F32, erf, erf_one, x == x, GAUSSIAN_DOMAIN) \
    FUNCTION(MAP_GELU_F32, gelu, gelu_one, magnitudes(x) < GAUSSIAN_DOMAIN, 0.0f) \
    FUNCTION(MAP_GELU_SLOPE_F32, gelu_slope, gelu_slope_one, magnitudes(x) < GAUSSIAN_DOMAIN, 0.0f)

#define DEFINED(code, name, defined, in_domain, limit) \
    case code: return defined(x);
INLINE float as_defined(const int code, float x) {
    switch (code) {
        FUNCTIONS(DEFINED)
        default: __builtin_unreachable();
    }
}

#define IN_DOMAIN(code, name, defined, in_domain, limit) \
    case code: return in_domain;
INLINE lane_bits is_in_domain(const int code, lanes x) {
    switch (code) {
        FUNCTIONS(IN_DOMAIN)
        default: __builtin_unreachable();
    }
}

#define ESTIMATE(code, name, defined, in_domain, limit) \
    case code: widen_span(x, limit, arguments), estimate_##name(arguments, y); break;
INLINE void widen_span(const float *x, const float limit, doubles *to) {
    UNROLL
    for (int h = 0; h < SPAN / LANES; h++)
        widen(limit > 0.0f ? clamp_magnitude(load(x + h * LANES), limit) : load(x + h * LANES), to + 2 * h);
}

/* Estimate SPAN floats. Returns a mask of those whose rounding is decided. */
INLINE uint64_t estimate_span(const int code, const float *x, lanes *out) {
    doubles arguments[SPAN_VECTORS];
    struct interval y[SPAN_VECTORS];
    uint64_t decided = 0;
    switch (code) {
        FUNCTIONS(ESTIMATE)
        default: __builtin_unreachable();
    }
    UNROLL
    for (int h = 0; h < SPAN / LANES; h++) {
        out[h] = narrow(y[2 * h].low, y[2 * h + 1].low);
        lane_bits same = (lane_bits)out[h] == (lane_bits)narrow(y[2 * h].high, y[2 * h + 1].high);
        decided |= sign_mask(same & is_in_domain(code, load(x + h * LANES))) << h * LANES;
    }
    return decided;
}

/* Compute n <= RUN elements, a multiple of SPAN. Undecided ones are gathered, so that their fallback can vectorize. */
INLINE void decide_spans(const int code, const float *x, float *out, int64_t n) {
    float fallback[RUN];
    int32_t index[RUN], count = 0;
    for (int32_t i = 0; i < n; i += SPAN) {
        lanes y[SPAN / LANES];
        uint64_t undecided = estimate_span(code, x + i, y) ^ UINT64_MAX >> (64 - SPAN);
        for (; __builtin_expect(undecided != 0, 0); undecided &= undecided - 1, count++) {
            index[count] = i + __builtin_ctzll(undecided);
            fallback[count] = x[index[count]];
        }
        UNROLL
        for (int h = 0; h < SPAN / LANES; h++) store(out + i + h * LANES, y[h]);
    }
    for (int32_t k = 0; k < count; k++) fallback[k] = canonical(as_defined(code, fallback[k]));
    for (int32_t k = 0; k < count; k++) out[index[k]] = fallback[k];
}

/* Apply `spans` to any n <= RUN, by padding the last span. */
static void in_spans(function_run *spans, const float *x, float *out, int64_t n) {
    int64_t whole = n / SPAN * SPAN;
    spans(x, out, whole);
    if (whole == n) return;
    float rest[SPAN];
    for (int i = 0; i < SPAN; i++) rest[i] = 1.0f;
    for (int64_t i = whole; i < n; i++) rest[i - whole] = x[i];
    spans(rest, rest, SPAN);
    for (int64_t i = whole; i < n; i++) out[i] = rest[i - whole];
}

/* exp_run, log_run and so on: out = f(x) for n <= RUN elements. `out` may be x, and its NaN is canonical. */
#define RUNNER(code, name, defined, in_domain, limit) \
    static __attribute__((noinline)) void name##_spans(const float *x, float *out, int64_t n) { \
        decide_spans(code, x, out, n); \
    } \
    static void name##_run(const float *x, float *out, int64_t n) { in_spans(name##_spans, x, out, n); }
FUNCTIONS(RUNNER)

/* out = exp(x - shift); x - shift is itself a rounded float. */
INLINE void shifted_exp_run(const float *x, float shift, float *out, int64_t n) {
    INDEPENDENT
    for (int64_t i = 0; i < n; i++) out[i] = x[i] - shift;
    exp_run(out, out, n);
}

static void rsqrt_as_defined(const float *x, float *out, int64_t n) {
    INDEPENDENT
    for (int64_t i = 0; i < n; i++) out[i] = canonical(rsqrt_one(x[i]));
}

#if defined(SOLVENT_FUSED)
/* Approximate 1 / sqrt(x), with |1 - x y^2| < 2^-20.6. The hardware estimate differs between CPUs, but is within 1.5 *
 * 2^-12. One Newton step follows. */
INLINE lanes approximate_rsqrt(lanes x) {
#if defined(SOLVENT_RSQRT_ESTIMATE)
    lanes y = SOLVENT_RSQRT_ESTIMATE(x);
    return fused(0.5f * y, fused(-(x * y), y, broadcast(1.0f)), y);
#else
    for (int l = 0; l < LANES; l++) x[l] = 1.0f / sqrtf(x[l]);
    return x;
#endif
}

/* With FMA, single precision is enough. For e = 1 - x y^2, the result is y + y e / 2 to within 2^-42. e is NaN for
 * zeros, infinities, negative numbers, and subnormals that the hardware estimate flushes to zero. */
static void rsqrt_spans(const float *x, float *out, int64_t n) {
    for (int64_t i = 0; i < n; i += SPAN) {
        lanes low[SPAN / LANES];
        lane_bits undecided = {0};
        UNROLL
        for (int h = 0; h < SPAN / LANES; h++) {
            lanes given = load(x + i + h * LANES), y = approximate_rsqrt(given), root = given * y,
                  residual = fused(given, y, -root);
            lanes e = fused(-residual, y, fused(-root, y, broadcast(1.0f)));
            low[h] = fused(0.5f * y, e - 0x1p-40f, y);
            undecided |= low[h] != fused(0.5f * y, e + 0x1p-40f, y);
        }
        if (sign_mask(undecided) != 0) {
            rsqrt_as_defined(x + i, out + i, SPAN);
            continue;
        }
        UNROLL
        for (int h = 0; h < SPAN / LANES; h++) store(out + i + h * LANES, low[h]);
    }
}
static void rsqrt_run(const float *x, float *out, int64_t n) { in_spans(rsqrt_spans, x, out, n); }
#else
static void rsqrt_run(const float *x, float *out, int64_t n) { rsqrt_as_defined(x, out, n); }
#endif

/* The f32 definitions are short enough to run directly. y is NaN only if x is, and testing x has less latency. */
#define PLAIN_RUNNER(name) \
    static void name##_run(const float *x, float *out, int64_t n) { \
        INDEPENDENT \
        for (int64_t i = 0; i < n; i++) { \
            float y = name##_one(x[i]); \
            out[i] = x[i] == x[i] ? y : canonical(x[i]); \
        } \
    }
PLAIN_RUNNER(quick_gelu)
PLAIN_RUNNER(quick_gelu_slope)

/* The array function for a map's opcode; NULL if it has none. */
#define RUN_OF(code, name, defined, in_domain, limit) \
    case code: return name##_run;
INLINE function_run *function_of(int code) {
    switch (code) {
        FUNCTIONS(RUN_OF)
        case MAP_RSQRT_F32: return rsqrt_run;
        case MAP_QUICK_GELU_F32: return quick_gelu_run;
        case MAP_QUICK_GELU_SLOPE_F32: return quick_gelu_slope_run;
        default: return NULL;
    }
}
