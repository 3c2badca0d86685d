/* Helpers for the kernels that divide their work among a team themselves. */

/* The team of a thread that already has its part. */
INLINE struct solvent_team alone(float *scratch) { return (struct solvent_team){1, 1, scratch}; }

/* The team for a stage of an instruction. A short stage is left to the calling thread. */
INLINE struct solvent_team team_for_stage(struct solvent_team team, int64_t nanoseconds) {
    return team.threads == 1 ? team : solvent_team_for(team.pool, nanoseconds);
}

/* The team for packing that many floats, each of which takes about half a nanosecond. */
INLINE struct solvent_team team_for_packing(struct solvent_team team, int64_t floats) {
    return team_for_stage(team, floats / 2);
}

/* Run a task that cannot be cut finer than `units` parts. No part is empty. */
INLINE void run_units(struct solvent_team team, solvent_task *task, const void *context, int64_t units) {
    solvent_team_run(team, task, context, (int)min_i64(team.parts, units));
}

/* Whether `count` equal items are done sooner if each thread takes whole ones. Otherwise the team shares one after the
 * other, and is woken twice for each. */
INLINE int prefers_whole_items(struct solvent_team team, int64_t count, int64_t nanoseconds) {
    int64_t whole = ceil_div(count, team.threads) * (nanoseconds / count);
    int64_t shared = nanoseconds / team.threads + count * 2 * WAKE_NANOSECONDS;
    return count >= team.parts || (count > 1 && whole <= shared);
}
