// A task's complete loss curve, from the blob that its solver attaches to the proof.

import { NODE_URL } from "./rpc.js";

const MAX_STEPS = 2 ** 22;
const MAX_POINTS = 2000;
const UNKNOWN = 0xffffffff;
const TIMEOUT_MS = 3000;

/** The known losses. Of a longer curve, the lowest and highest of each bucket are kept, so that spikes stay visible. */
export function pointsOf(buffer, attempt) {
  const view = new DataView(buffer);
  const steps = buffer.byteLength / 4;
  const width = steps <= MAX_POINTS ? 1 : Math.ceil((2 * steps) / MAX_POINTS);
  const points = [];
  for (let first = 0; first < steps; first += width) {
    const bucket = [];
    for (let index = first; index < Math.min(first + width, steps); index++)
      if (view.getUint32(4 * index, true) !== UNKNOWN)
        bucket.push({ attempt, step: index + 1, loss: view.getFloat32(4 * index, true) });
    if (!bucket.length) continue;
    const lowest = bucket.reduce((point, other) => (other.loss < point.loss ? other : point));
    const highest = bucket.reduce((point, other) =>
      other.loss > point.loss || Number.isNaN(other.loss) ? other : point,
    );
    points.push(
      ...bucket.filter((point) => point === lowest || point === highest || point.step === 1 || point.step === steps),
    );
  }
  return points;
}

/** The blob's points, or null if it is gone or has another size. The solver chose it, so the size is checked first. */
async function download({ losses, steps, attempt }) {
  const stop = new AbortController();
  const timer = setTimeout(() => stop.abort(), TIMEOUT_MS);
  try {
    const response = await fetch(`${NODE_URL}/blobs/${losses}`, { signal: stop.signal });
    if (!response.ok || Number(response.headers.get("content-length")) !== 4 * steps) return null;
    return pointsOf(await response.arrayBuffer(), attempt);
  } catch {
    return null;
  } finally {
    clearTimeout(timer);
    stop.abort();
  }
}

/** The heartbeats of earlier attempts and the complete curve of this one; without that curve, all `heartbeats`. */
export async function completeCurve(cache, task, heartbeats) {
  if (!task.losses || task.steps > MAX_STEPS) return heartbeats;
  if (cache.losses !== task.losses) Object.assign(cache, { losses: task.losses, curve: await download(task) });
  if (!cache.curve?.length) return heartbeats;
  return [...(heartbeats ?? []).filter((point) => point.attempt !== task.attempt), ...cache.curve];
}
