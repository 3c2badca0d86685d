/* Fast estimates of unary functions. Each gives an interval of doubles that contains the definition's value before it
 * is rounded to float. functions.h has each estimate's domain, and the rounding test.
 *
 * Blocking: SPAN arguments at a time. Order: free, with or without FMA, because nothing here is a definition.
 *
 * Coefficients are minimax or Chebyshev fits, highest power first. Errors are relative unless a comment says otherwise.
 * `solvent bench exhaustive` tries every float. */

enum {
    SPAN_VECTORS = 8,                /* independent vectors, to hide the latency of FMA */
    SPAN = SPAN_VECTORS * LANES / 2, /* arguments in those vectors */
};
#define EACH_VECTOR \
    UNROLL \
    for (int v = 0; v < SPAN_VECTORS; v++)
#define HALF_OF_VECTORS \
    UNROLL \
    for (int v = 0; v < SPAN_VECTORS / 2; v++)
#define WITH_LENGTH(coefficients) coefficients, (int)(sizeof coefficients / sizeof *coefficients)

/* Added to a double, this rounds it to an integer, which is then in the lowest bits. */
#define ROUNDER 0x1.8p52
#define LN_2 0x1.62e42fefa39efp-1

struct interval {
    doubles low, high;
};

INLINE struct interval around(doubles y, double error) {
    return (struct interval){y * (1.0 - error), y * (1.0 + error)};
}

/* y = coefficients[0] u^(count-1) + ... + coefficients[count-1]. */
INLINE void polynomial(const double *coefficients, const int count, const doubles u[SPAN_VECTORS],
                       doubles y[SPAN_VECTORS]) {
    EACH_VECTOR y[v] = broadcast_double(coefficients[0]);
    UNROLL
    for (int n = 1; n < count; n++) {
        EACH_VECTOR y[v] = multiply_add(y[v], u[v], broadcast_double(coefficients[n]));
    }
}

/* r with exp(x) = scale exp(r) and |r| <= ln 2 / 2. For |x| <= 104 it is off by 2^-46.1, absolutely. */
INLINE doubles exp_reduced(doubles x, doubles *scale) {
    doubles shift = broadcast_double(ROUNDER + 1023.0), k = multiply_add(x, broadcast_double(1.0 / LN_2), shift);
    *scale = (doubles)((double_bits)k << 52);
    return multiply_add(k - shift, broadcast_double(-LN_2), x);
}

/* The fit is off by 2^-39.7. With its last term lowered it lies below exp(r), by at most 2^-37.9. */
INLINE void estimate_exp(const doubles *x, struct interval *out) {
    static const double coefficients[] = {
        0x1.a15a600528a0fp-16, 0x1.a1aa939e677aep-13, 0x1.6c164de86dafdp-10, 0x1.1110809f385f6p-7, 0x1.555555742d965p-5,
        0x1.555555a279c87p-3,  0x1.fffffffff71b2p-2,  0x1.ffffffffd382fp-1,  1.0 - 0x1p-39,
    };
    doubles scale[SPAN_VECTORS], r[SPAN_VECTORS], y[SPAN_VECTORS];
    EACH_VECTOR r[v] = exp_reduced(x[v], &scale[v]);
    polynomial(WITH_LENGTH(coefficients), r, y);
    EACH_VECTOR out[v].low = y[v] * scale[v], out[v].high = out[v].low * (1.0 + 0x1p-37);
}

/* exp(x) = scale (even + odd) / (even - odd), off by 2^-38.3: the Pade approximant of degree 4, for functions that have
 * to divide anyway. */
struct quotient {
    doubles scale, even, odd;
};
INLINE struct quotient exp_quotient(doubles x) {
    doubles scale, r = exp_reduced(x, &scale), s = r * r;
    return (struct quotient){scale, multiply_add(s + 180.0, s, broadcast_double(1680.0)),
                             r * multiply_add(s, broadcast_double(20.0), broadcast_double(840.0))};
}

INLINE void estimate_sigmoid(const doubles *x, struct interval *out) {
    EACH_VECTOR {
        struct quotient e = exp_quotient(x[v]);
        doubles numerator = (e.even + e.odd) * e.scale;
        out[v] = around(numerator / (numerator + (e.even - e.odd)), 0x1p-38);
    }
}

/* (exp(2x) - 1) / (exp(2x) + 1), multiplied out so that nothing cancels near 0, and -0 stays. Off by 2^-36.8. */
INLINE void estimate_tanh(const doubles *x, struct interval *out) {
    EACH_VECTOR {
        struct quotient e = exp_quotient(x[v] + x[v]);
        doubles less = -(1.0 - e.scale), more = e.scale + 1.0;
        out[v] = around(multiply_add(less, e.even, more * e.odd) / multiply_add(more, e.even, less * e.odd), 0x1p-36);
    }
}

/* x = 2^e m, m in [sqrt(1/2), sqrt 2); log m = 2 atanh s = s P(s^2), s = (m - 1) / (m + 1). P is off by 2^-45. */
INLINE void estimate_log(const doubles *x, struct interval *out) {
    static const double coefficients[] = {
        0x1.9193a006bbaedp-3, 0x1.c620e20428fc7p-3, 0x1.249438433f333p-2,
        0x1.9999962bb080cp-2, 0x1.55555556716b3p-1, 0x1.fffffffffff12p+0,
    };
    const uint64_t root = to_bits64(0x1.6a09e667f3bcdp-1);
    doubles e[SPAN_VECTORS], s[SPAN_VECTORS], square[SPAN_VECTORS], y[SPAN_VECTORS];
    EACH_VECTOR {
        double_bits shifted = (double_bits)x[v] + (to_bits64(1.0) - root);
        doubles m = (doubles)((shifted & ((UINT64_C(1) << 52) - 1)) + root);
        e[v] = (doubles)(shifted >> 52 | to_bits64(ROUNDER)) - (ROUNDER + 1023.0);
        s[v] = (m - 1.0) / (m + 1.0);
        square[v] = s[v] * s[v];
    }
    polynomial(WITH_LENGTH(coefficients), square, y);
    EACH_VECTOR out[v] = around(multiply_add(s[v], y[v], e[v] * LN_2), 0x1p-44);
}

/* sin(x + phase pi) = (-1)^k r P(r^2), r = x - (k - phase) pi, |r| <= pi / 2. P is off by 2^-43.5. The high part of pi
 * has 33 bits, so its multiples are exact within TRIG_DOMAIN. */
#define TRIG_DOMAIN 0x1p15f
INLINE void estimate_shifted_sin(const double phase, const doubles *x, struct interval *out) {
    static const double coefficients[] = {
        0x1.52e54f9e71087p-33, -0x1.ae0446ad089c8p-26, 0x1.71dcf815aa809p-19, -0x1.a019fd48c0da8p-13,
        0x1.11111109eea2ep-7,  -0x1.5555555543bccp-3,  0x1.ffffffffffe3ap-1,
    };
    doubles r[SPAN_VECTORS], square[SPAN_VECTORS], y[SPAN_VECTORS];
    EACH_VECTOR {
        doubles k = multiply_add(x[v], broadcast_double(0x1.45f306dc9c883p-2), broadcast_double(phase)) + ROUNDER,
                times = k - ROUNDER - phase;
        doubles rest = multiply_add(times, broadcast_double(-0x1.0b4611a626331p-33),
                                    multiply_add(times, broadcast_double(-0x1.921fb544p+1), x[v]));
        square[v] = rest * rest;
        r[v] = (doubles)((double_bits)rest ^ (double_bits)k << 63);
    }
    polynomial(WITH_LENGTH(coefficients), square, y);
    EACH_VECTOR out[v] = around(r[v] * y[v], 0x1p-41);
}
INLINE void estimate_sin(const doubles *x, struct interval *out) { estimate_shifted_sin(0.0, x, out); }
INLINE void estimate_cos(const doubles *x, struct interval *out) { estimate_shifted_sin(0.5, x, out); }

/* y = P(x^2) / Q(x^2), for erf and GELU. The fits hold up to GAUSSIAN_DOMAIN, and Q is monic. The vectors go in two
 * halves, so that the divisions of the first overlap with the polynomials of the second. */
#define GAUSSIAN_DOMAIN 4.0f
INLINE void even_rational(const double *p, const int p_count, const double *q, const int q_count, const doubles *x,
                          doubles *y) {
    UNROLL
    for (int first = 0; first < SPAN_VECTORS; first += SPAN_VECTORS / 2, x += SPAN_VECTORS / 2, y += SPAN_VECTORS / 2) {
        doubles square[SPAN_VECTORS / 2], denominator[SPAN_VECTORS / 2];
        HALF_OF_VECTORS square[v] = x[v] * x[v], y[v] = broadcast_double(p[0]), denominator[v] = square[v] + q[1];
        UNROLL
        for (int n = 1; n < (p_count > q_count ? p_count : q_count); n++) {
            HALF_OF_VECTORS {
                if (n < p_count) y[v] = multiply_add(y[v], square[v], broadcast_double(p[n]));
                if (n + 1 < q_count)
                    denominator[v] = multiply_add(denominator[v], square[v], broadcast_double(q[n + 1]));
            }
        }
        HALF_OF_VECTORS y[v] /= denominator[v];
    }
}

/* x P / Q, off by 2^-38.2. */
INLINE void estimate_erf(const doubles *x, struct interval *out) {
    static const double p[] = {
        -0x1.e6925a211a6aap-14, 0x1.e837f2fd82665p-5,  0x1.f35780b7810b2p+2,
        0x1.3b15fbbb3af4dp+7,   0x1.c88c8aa518dd7p+11, 0x1.f3462b1f67102p+14,
        0x1.77ac8342a0837p+18,  0x1.3775f05673ec1p+20, 0x1.c6456dfd85283p+22,
    };
    static const double q[] = {
        1.0,
        0x1.2acb6c2902e0bp+5,
        0x1.91281af6c7e8dp+9,
        0x1.69967e43fcb1bp+13,
        0x1.c5a3d57bbbc92p+16,
        0x1.8244ad0fc6d2fp+19,
        0x1.96676d70029cbp+21,
        0x1.92965e5d22092p+22,
    };
    doubles y[SPAN_VECTORS];
    even_rational(WITH_LENGTH(p), WITH_LENGTH(q), x, y);
    EACH_VECTOR out[v] = around(x[v] * y[v], 0x1p-37);
}

/* The absolute error of 1/2 + x P / Q: half for the fit, and half for the definitions of GELU and its derivative. */
#define GAUSSIAN_ERROR 0x1p-39

/* x (1/2 + x P / Q). */
INLINE void estimate_gelu(const doubles *x, struct interval *out) {
    static const double p[] = {
        0x1.806e08f2d3d59p+3,  0x1.d5df64238f339p+9,  0x1.b1d593dd4b5cap+15, 0x1.0feb28274d3e1p+20,
        0x1.c1fc60dcd0a49p+24, 0x1.8066e89d202f1p+27, 0x1.2228613316324p+31,
    };
    static const double q[] = {
        1.0,
        0x1.f17e48cae39c3p+7,
        0x1.e3936a7063920p+13,
        0x1.0796a51f50562p+19,
        0x1.708c79d829f3ap+23,
        0x1.4de92909eb1d9p+27,
        0x1.6ae220328f278p+30,
        0x1.6ba8a665727c5p+32,
    };
    doubles y[SPAN_VECTORS];
    even_rational(WITH_LENGTH(p), WITH_LENGTH(q), x, y);
    EACH_VECTOR {
        doubles low = x[v] * multiply_add(x[v], y[v], broadcast_double(0.5 - GAUSSIAN_ERROR));
        out[v] = (struct interval){low, multiply_add(x[v], broadcast_double(2.0 * GAUSSIAN_ERROR), low)};
    }
}

/* 1/2 + x P / Q. */
INLINE void estimate_gelu_slope(const doubles *x, struct interval *out) {
    static const double p[] = {
        0x1.1449d4eb4dccbp+3,  0x1.3f0ae6dc4ec78p+1,   0x1.20f015a25a19ep+14, -0x1.735f959134bccp+16,
        0x1.c91849d3b6f20p+22, -0x1.51c023bf30a3ep+24, 0x1.7e93b62ab79d9p+28,
    };
    static const double q[] = {
        1.0,
        0x1.2d105188ed813p+6,
        0x1.7aa094f7fdbedp+11,
        0x1.3a5799c5dfea7p+16,
        0x1.684874cf7a7b6p+20,
        0x1.17281319c760ap+24,
        0x1.0abef9c4d0833p+27,
        0x1.df7d39a2d02e7p+28,
    };
    doubles y[SPAN_VECTORS];
    even_rational(WITH_LENGTH(p), WITH_LENGTH(q), x, y);
    EACH_VECTOR {
        doubles low = multiply_add(x[v], y[v], broadcast_double(0.5 - GAUSSIAN_ERROR));
        out[v] = (struct interval){low, low + 2.0 * GAUSSIAN_ERROR};
    }
}
