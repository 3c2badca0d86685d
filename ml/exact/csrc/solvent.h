/* Solvent's CPU kernels: the types that Python and every translation unit share.
 *
 * An *instruction* is one operator application with its buffers already placed. A *plan* is an array of them: a whole
 * training step. `solvent_run` executes part of a plan in order, so a step costs one call from Python.
 *
 * Every kernel computes exactly what the operator table in runtime/vm defines: the order of every addition is fixed,
 * nothing is contracted, subnormals are kept, and a NaN that leaves an operator is 0x7fc00000. What a thread or a
 * vector lane works on is always a set of whole output elements, so neither their number nor their width can change a
 * result. */
#ifndef SOLVENT_H
#define SOLVENT_H

#include <stdint.h>

/* Refuse options and targets that would change results. The self-test would also fail, but without naming the cause. */
#if defined(__FAST_MATH__) || (defined(__FINITE_MATH_ONLY__) && __FINITE_MATH_ONLY__)
#error "fast-math reorders sums and forgets NaN: compile without it"
#endif
#if __FLT_EVAL_METHOD__ != 0
#error "this target computes floats in a wider format (x87): every operation must round to its own type"
#endif
#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__ || (__SIZEOF_POINTER__ != 8 && !defined(__wasm32__))
#error "the kernels need a little-endian 64-bit target, or WebAssembly"
#endif

#define SOLVENT_RANK 8
#define SOLVENT_INPUTS 8
#define SOLVENT_OUTPUTS 4
#define SOLVENT_SCALARS 16

#include "operators.h"

/* rank, size      the output's shape, outermost first. Operators with a fixed layout use only size:
 *                 (m, n, k) for matmul, (rows, columns) for row operators, (elements) for flat ones
 * stride, offset  each input's strides in elements (0 where it is broadcast), and its first element
 * scalar          f32 bit patterns and flags, as the operator lists them
 * code            a map's program (map.h)
 * work            estimated nanoseconds
 *
 * The operators of elements.h have a layout of their own. */
struct solvent_instruction {
    int32_t op;
    int32_t rank;
    int32_t inputs;
    int32_t outputs;
    uint32_t scalar[SOLVENT_SCALARS];
    int64_t size[SOLVENT_RANK];
    int64_t stride[SOLVENT_INPUTS][SOLVENT_RANK];
    int64_t offset[2];
    const void *in[SOLVENT_INPUTS];
    void *out[SOLVENT_OUTPUTS];
    const int32_t *code;
    int64_t work;
};

/* The threads that work on one instruction: all of a pool's, or only the calling one.
 *
 * parts    how many parts the work is worth. With more parts than threads, a fast core takes more than a slow one
 * scratch  the calling thread's SCRATCH_FLOATS floats. The others may use what the parts leave free of it
 * shared   with several threads, threads * SHARED_FLOATS floats that all may use */
struct solvent_team {
    int threads, parts;
    float *scratch, *shared;
    struct solvent_pool *pool;
};

/* For shorter work, waking a sleeping thread costs more than it saves. */
#define WAKE_NANOSECONDS 24000

/* Do part `part` of `parts` of some work. `scratch` is that of the thread which takes the part. */
typedef void solvent_task(const void *context, int part, int parts, float *scratch);

/* What an instruction set provides. `run` computes one part of an instruction. Matmuls and conv2d go to
 * `run_matmul`, which divides the work itself, since its threads share what they pack. */
struct solvent_kernels {
    const char *name;
    void (*run)(const struct solvent_instruction *instruction, uint32_t step, int part, int parts, float *scratch);
    void (*run_matmul)(const struct solvent_instruction *instruction, struct solvent_team team);
};

/* Each thread's scratch holds packed panels, a padded image, or the slots of a map. */
#define SCRATCH_FLOATS (1 << 20)
#define SHARED_FLOATS (1 << 18)

extern const struct solvent_kernels solvent_baseline;
#if defined(__x86_64__)
extern const struct solvent_kernels solvent_avx2;
extern const struct solvent_kernels solvent_avx512;
extern const struct solvent_kernels solvent_avx512_vnni;
#endif
/* Before version 16, clang declares the dot product only if the whole target has it. */
#if defined(__aarch64__) && \
    (defined(__ARM_FEATURE_DOTPROD) || (defined(__linux__) && (!defined(__clang__) || __clang_major__ >= 16)))
#define SOLVENT_NEON_DOT
extern const struct solvent_kernels solvent_neon_dot;
#endif

/* Correctly rounded exp and log for the rare arguments that the fast path cannot decide (exact.c). */
float solvent_exp_exact(float x);
float solvent_log_exact(float x);

/* Permute `count` entries by swap-or-not (shuffle.c). Each round has a pivot below `count`, and `coin_bytes` bytes
 * with a bit for each entry. */
void solvent_shuffle(int64_t *order, int64_t count, int rounds, const int64_t *pivots, const uint8_t *coins,
                     int64_t coin_bytes);

/* The public API (dispatch.c, pool.c). */
struct solvent_pool *solvent_pool_open(int threads);
void solvent_pool_close(struct solvent_pool *pool);
struct solvent_team solvent_team_for(struct solvent_pool *pool, int64_t nanoseconds);
void solvent_team_run(struct solvent_team team, solvent_task *task, const void *context, int parts);

int solvent_fpu_fault(void);
const char *solvent_sources(void);
const char *solvent_instruction_set(int index);
int solvent_run(struct solvent_pool *pool, int instruction_set, const struct solvent_instruction *plan, int64_t first,
                int64_t last, uint32_t step);

#endif
