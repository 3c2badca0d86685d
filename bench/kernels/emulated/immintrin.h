/* Stands in for the compiler's header, so that `solvent bench cross` runs the AVX-512 kernels on any x86-64 CPU: qemu has no
 * AVX-512. SIMDe computes the intrinsics, and gcc splits the vectors. It checks the source, but not AVX-512 machine code. */
#pragma GCC reset_options
#define SIMDE_NO_NATIVE
#define SIMDE_ENABLE_NATIVE_ALIASES
#include <simde/x86/avx512.h>

/* SIMDe 0.7.4 gives this name four arguments. */
#undef _mm512_madd_epi16
#define _mm512_madd_epi16(a, b) simde_mm512_madd_epi16(a, b)

/* SIMDe rounds a fused multiply-add twice. */
#define FUSED_LANES(type, function, a, b, c) ({ \
        type x_ = a, y_ = b, z_ = c; \
        for (unsigned lane_ = 0; lane_ < sizeof z_ / sizeof z_[0]; lane_++) z_[lane_] = function(x_[lane_], y_[lane_], z_[lane_]); \
        z_; \
    })
#undef _mm256_fmadd_ps
#undef _mm256_fmadd_pd
#undef _mm512_fmadd_ps
#undef _mm512_fmadd_pd
#define _mm256_fmadd_ps(a, b, c) FUSED_LANES(__m256, __builtin_fmaf, a, b, c)
#define _mm256_fmadd_pd(a, b, c) FUSED_LANES(__m256d, __builtin_fma, a, b, c)
#define _mm512_fmadd_ps(a, b, c) FUSED_LANES(__m512, __builtin_fmaf, a, b, c)
#define _mm512_fmadd_pd(a, b, c) FUSED_LANES(__m512d, __builtin_fma, a, b, c)
