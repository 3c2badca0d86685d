/* The body of an instruction set that only adds an integer dot product to another one, EXTENDS. */
#include "solvent.h"
#include "vectors.h"
#include "teams.h"
#include "int8.h"
#include "int8_gemm.h"

static void run(const struct solvent_instruction *in, uint32_t step, int part, int parts, float *scratch) {
    EXTENDS.run(in, step, part, parts, scratch);
}

static void run_matmul(const struct solvent_instruction *in, struct solvent_team team) {
    if (in->op == OP_MATMUL_INT8) matmul_int8(in, team);
    else EXTENDS.run_matmul(in, team);
}

const struct solvent_kernels KERNELS = {SET_NAME, run, run_matmul};
