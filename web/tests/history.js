// A history with one incident: failures, an open breaker, a pause, a restart and a replay.

import { NOW } from './fixtures.js';

/** Each column as a function of the minutes before now. */
const between = (from, to, value, otherwise = 0) => minute => minute <= from && minute > to ? value(minute) : otherwise;
const wave = (level, minute) => level * (1 + Math.sin(minute * 2.1) / 12 + Math.sin(minute / 90) / 6);
const COLUMNS = {
  due: minute => Math.round(minute > 38 ? wave(300, minute) : minute > 14 ? (38 - minute) * 7000 : 51_000 + minute * 8350),
  due_lag_seconds: minute => minute > 38 ? 0.2 : minute > 14 ? (38 - minute) * 12 : 42 + minute * 17.5,
  waiting: minute => Math.round(minute > 42 ? wave(900, minute) : Math.min(900 + (42 - minute) * 4700, 19_700)),
  held: between(41, -1, minute => Math.min((41 - minute) * 300, 1500)),
  paused: between(24, 14, () => 1),
  breaker_open: between(38, 24, () => 1),
  replaying: between(8, 3, () => 1),
  succeeded: minute => minute > 42 ? wave(1240, minute) : minute > 38 ? wave(500, minute) : minute > 14 ? 0 : wave(2150, minute),
  retried: between(42, 38, minute => wave(700, minute)),
  dead: between(42, 38, minute => wave(60, minute)),
  dropped: () => 0,
  worker_lost: minute => Number(minute === 45),
  p50_seconds: minute => minute > 42 || minute <= 14 ? wave(0.018, minute) : minute > 38 ? wave(0.2, minute) : null,
  p99_seconds: minute => minute > 42 || minute <= 14 ? wave(0.07, minute) : minute > 38 ? wave(0.45, minute) : null,
};

function series(step_seconds, steps, age) {
  const minutes = Array.from({ length: steps }, (_, index) => (steps - 1 - index) * step_seconds / 60);
  const isGap = minute => minute >= age || minute <= 20 && minute > 18;
  const columns = Object.entries(COLUMNS).map(([name, value]) => [name, minutes.map(minute => isGap(minute) ? null : value(minute))]);
  return { start: NOW - (steps - 1) * step_seconds * 1000, step_seconds, ...Object.fromEntries(columns) };
}

/** `age` is that of the deployment, in minutes. */
export const history = age => ({ hour: series(10, 360, age), day: series(300, 288, age) });
