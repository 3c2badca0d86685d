/* exp, log, GELU and the like, as the CPU computes them (ml/exact/csrc/functions.h): a short estimate first, and the long
 * definition only if the ends of the estimate's interval round to different floats. The estimates are the CPU's own, with
 * vectors of one double, and fuse the same operations as with AVX2. So `solvent bench exhaustive` covers their arithmetic. */
#pragma once
#include "common.cuh"

__noinline__ float solvent_exp_exact(float x);
__noinline__ float solvent_log_exact(float x);
#include "exact.h"
#include "approximations.h"

enum { LANES = 2 };
typedef double wide;
INLINE wide everywhere(double x) { return x; }
INLINE wide linked(wide a, wide b, wide c) { return __fma_rn(a, b, c); }

/* Casts between the CPU's vector types keep the bits. */
struct wide_bits {
    uint64_t bits;
    wide_bits(uint64_t given) : bits(given) {}
    explicit wide_bits(wide x) : bits(to_bits64(x)) {}
    explicit operator wide() const { return from_bits64(bits); }
    wide_bits operator<<(int by) const { return bits << by; }
    wide_bits operator>>(int by) const { return bits >> by; }
    wide_bits operator+(wide_bits other) const { return bits + other.bits; }
    wide_bits operator&(wide_bits other) const { return bits & other.bits; }
    wide_bits operator|(wide_bits other) const { return bits | other.bits; }
    wide_bits operator^(wide_bits other) const { return bits ^ other.bits; }
};

#include "estimates.h"

/* Defines name_estimated. The arguments are those of FUNCTIONS in functions.h. Of the PARALLEL results, the compiler keeps one. */
#define ESTIMATED(name, reached, limit) \
    static __noinline__ float name##_defined(float x) { return name##_one(x); } \
    INLINE float name##_estimated(float x) { \
        wide near[PARALLEL]; \
        struct interval y[PARALLEL]; \
        EACH_VECTOR near[v] = limit > 0.0f ? fminf(fmaxf(x, -limit), limit) : x; \
        estimate_##name(near, y); \
        float low = (float)y[0].low; \
        return (reached) && to_bits(low) == to_bits((float)y[0].high) ? low : name##_defined(x); \
    }

ESTIMATED(exp, x == x, 104.0f)
ESTIMATED(log, x > 0.0f && x <= 0x1.fffffep127f, 0.0f)
ESTIMATED(sigmoid, x == x, 104.0f)
ESTIMATED(tanh, x == x, 20.0f)
ESTIMATED(erf, x == x, BELL_REACH)
ESTIMATED(gelu, fabsf(x) < BELL_REACH, 0.0f)
ESTIMATED(gelu_slope, fabsf(x) < BELL_REACH, 0.0f)
