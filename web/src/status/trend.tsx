/** A small chart of a pipeline's recent successes and failures. */

import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { type Schemas, get } from '../api';
import { most, rate } from '../format';
import { usePolling } from '../task';

const POLL_MS = 10000;
const SECONDS = 900;
const [WIDTH, HEIGHT] = [120, 28];

export function Trend({ pipeline }: { pipeline: string }): VNode {
  const [series, setSeries] = useState<Schemas['Series']>();
  usePolling(POLL_MS, () => get(pipeline, 'history').then(({ hour }) => setSeries(hour), () => setSeries(undefined)), true);
  const recent = series?.succeeded.map((good, step) => ({ good, bad: good == null ? null : (series.retried[step] ?? 0) + (series.dead[step] ?? 0) }))
    .slice(-SECONDS / series.step_seconds) ?? [];
  const steps = recent.slice(recent.findIndex(step => step.good != null));
  if (steps.length < 2) return <small>no trend yet</small>;
  const [good, bad] = [most(steps, step => step.good), most(steps, step => step.bad)];
  const path = (line: 'good' | 'bad'): string => steps.map(({ [line]: value }, index) => value == null ? ''
    : `${steps[index - 1]?.[line] == null ? 'M' : 'L'}${index * WIDTH / (steps.length - 1)} ${HEIGHT - 1 - value / (Math.max(good, bad) || 1) * (HEIGHT - 2)}`).join('');
  return <svg class="trend" viewBox={`0 0 ${WIDTH} ${HEIGHT}`} role="img" aria-label={`Peaks: ${rate(good)} succeeded, ${rate(bad)} failed`}>
    <path class="calm" d={path('good')} />{bad > 0 && <path class="bad" d={path('bad')} />}
  </svg>;
}
