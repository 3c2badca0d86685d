/* The interface of pool.c on the calling thread. A page gets shared memory only if its server sends special headers. */
#include "solvent.h"

#include <stdlib.h>

struct solvent_pool {
    float scratch[SCRATCH_FLOATS];
};

struct solvent_pool *solvent_pool_open(int threads) { return aligned_alloc(64, sizeof(struct solvent_pool)); }

void solvent_pool_close(struct solvent_pool *pool) { free(pool); }

struct solvent_team solvent_team_for(struct solvent_pool *pool, int64_t nanoseconds) {
    return (struct solvent_team){.threads = 1, .parts = 1, .scratch = pool->scratch};
}

void solvent_team_run(struct solvent_team team, solvent_task *task, const void *context, int parts) {
    for (int part = 0; part < parts; part++) task(context, part, parts, team.scratch);
}
