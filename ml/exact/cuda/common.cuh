/* What all GPU kernels share. They read the CPU's instruction record, and take each scalar operation from the headers
 * of ml/exact/csrc. So these files only decide which thread computes which element. compiler.py compiles them at run
 * time, without contraction, flushing or approximations. */
#pragma once
#include "solvent.h"

#define INLINE static __device__ __forceinline__
#define UNROLL _Pragma("unroll")
#define KERNEL extern "C" __global__ void

typedef struct solvent_instruction record;

/* A kernel's second argument. The step's number is in memory, so that one CUDA graph serves all steps. A split sum
 * (kernel_launch.py) writes the sums of blocks [first, first + blocks) to the workspace, each as a tensor of `elements`
 * outputs. */
struct pass {
    const uint32_t *step;
    float *workspace;
    int64_t first, blocks, elements;
};

enum { SUM_BLOCK = 256 };

#include "scalars.h"

/* -0 + x is x for every x, so a sum of blocks may start from it. */
#define EMPTY_SUM (-0.0f)

template <class type> INLINE const type *input(const record &in, int number) { return (const type *)in.in[number]; }
template <class type> INLINE type *output(const record &in, int number) { return (type *)in.out[number]; }
template <class type> INLINE type smaller(type a, type b) { return a < b ? a : b; }

/* Four neighbouring words in one access. The address in memory must be a multiple of 16. */
template <class word> struct alignas(16) quad {
    word at[4];
};

template <class word> INLINE void read_four(word *to, const word *memory) {
    quad<word> all = *(const quad<word> *)memory;
    UNROLL
    for (int e = 0; e < 4; e++) to[e] = all.at[e];
}

template <class word> INLINE void write_four(word *memory, const word *from) {
    *(quad<word> *)memory = quad<word>{{from[0], from[1], from[2], from[3]}};
}
