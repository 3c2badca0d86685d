// The axes of charts. One is `{ticks, share(value)}`, where `share` is 0 at the axis's start and 1 at its end.

const MAX_LOG_TICKS = 6;

/** Round steps (1, 2, 5 times a power of ten) that cut [low, high] into about `wanted` parts. */
export function niceTicks(low, high, wanted = 4) {
  const span = high - low || Math.abs(high) || 1;
  const raw = span / wanted;
  const power = 10 ** Math.floor(Math.log10(raw));
  const step =
    [1, 2, 5, 10].map((factor) => factor * power).find((candidate) => span / candidate <= wanted + 0.5) ?? 10 * power;
  const ticks = [];
  for (let tick = Math.ceil(low / step) * step; tick <= high + step * 1e-9 && ticks.length < 20; tick += step)
    ticks.push(Math.abs(tick) < step * 1e-9 ? 0 : tick);
  return ticks;
}

/** An axis that includes 0. */
export function linearAxis(values) {
  const low = Math.min(0, ...values);
  const highest = Math.max(0, ...values);
  const high = highest === low ? low + 1 : highest;
  return { ticks: niceTicks(low, high), share: (value) => (value - low) / (high - low) };
}

/** Powers of ten; within a few decades also 2 and 5 times those; within one, round steps. */
function logTicks(low, high) {
  if (high < 10 * low) return niceTicks(low, high);
  const first = Math.floor(Math.log10(low));
  const decades = Array.from({ length: Math.ceil(Math.log10(high)) - first + 1 }, (_, index) => first + index);
  const within = (factors) =>
    decades
      .flatMap((decade) => factors.map((factor) => Number(`${factor}e${decade}`)))
      .filter((tick) => low <= tick && tick <= high);
  const ticks =
    [
      [1, 2, 5],
      [1, 3],
    ]
      .map(within)
      .find((found) => found.length <= MAX_LOG_TICKS) ?? within([1]);
  const stride = Math.ceil(ticks.length / MAX_LOG_TICKS);
  return ticks.filter((_, index) => index % stride === 0);
}

/** An axis for positive values, with a margin of 5 % that also gives a constant curve a range. */
export function logAxis(values) {
  const low = (values.length ? Math.min(...values) : 1) / 1.05;
  const high = (values.length ? Math.max(...values) : 1) * 1.05;
  return { ticks: logTicks(low, high), share: (value) => Math.log(value / low) / Math.log(high / low) };
}
